//! Mixes all that can happen to a work queue. The rig checks the invariants and the snapshot after each entry.

use ciqadamq_core::{FailedAction, FailedState, WorkSettings};
use ciqadamq_session_state::*;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::{REFUSAL, SHARED, key};
use crate::rig::chat::{ROOMY, worker};
use crate::rig::{Rig, policy};
use crate::values::*;

#[test]
fn no_mixture_of_changes_strands_a_message() {
    for seed in 0..std::env::var("SIM_SEEDS").map_or(12, |seeds| seeds.parse().unwrap()) {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rig = Rig::with_version(LATEST_VERSION, policy(256, rng.random_range(1..40)), ROOMY);
        rig.declare_work();
        (0..300).for_each(|_| step(&mut rig, &mut rng));
        rig.crash();
        rig.declare_work();
        rig.advance(3_600_000);
        rig.handle_all(FailedState::Parked, FailedAction::Retry);
        rig.subscriber(worker("last"), &[SHARED]);
        rig.texts("last");
        assert_eq!(rig.state().payloads().count(), 0);
    }
}

fn step(rig: &mut Rig, rng: &mut StdRng) {
    let name = ["u", "v", "w"][rng.random_range(0..3)];
    let state = [FailedState::Failing, FailedState::Parked][rng.random_range(0..2)];
    match rng.random_range(0..100) {
        0..25 => send_some(rig, rng),
        25..28 => change_lane(rig, rng),
        28..35 => drop(rig.adopt(rng.random_range(1..200))),
        35..45 => rig.advance(rng.random_range(0..4000)),
        45..51 => redeclare(rig, rng),
        51..54 => drop(rig.handle_all(state, FailedAction::Retry)),
        54..56 => drop(rig.handle_all(state, FailedAction::Delete)),
        56 => drop(rig.operate(Operation::PurgeGroup(key()))),
        57 => *rig = rig.restored(),
        58 => rig.commit(vec![Change::DropUnreadable(rig.state().payloads().step_by(3).collect())]),
        59 => rig.crash(),
        _ if !rig.connections.contains_key(name) => {
            rig.subscriber(Attach { expiry_secs: rng.random_range(0..2) * 60, ..worker(name) }, &[SHARED])
        }
        60..67 => rig.disconnect(name),
        67..69 => drop(rig.request(name, Request::Unsubscribe(key()))),
        _ => (0..rng.random_range(1..8)).for_each(|_| respond(rig, rng, name)),
    }
}

fn send_some(rig: &mut Rig, rng: &mut StdRng) {
    let user = format!("user{}", rng.random_range(0..8));
    rig.send_as(&user, lasting("in", "")).unwrap();
    for _ in 0..rng.random_range(0..12) {
        let qos = if rng.random_bool(0.1) { QoS::AtMostOnce } else { Q1 };
        let expiry_secs = if rng.random_bool(0.2) { rng.random_range(1..20) } else { u32::MAX };
        let message = Box::new(Message { expiry_secs, ..message("in", qos, "") });
        rig.node.request(rig.connections[&user], Request::Publish(message, None)).unwrap();
    }
    rig.settle();
    rig.events.clear();
}

fn change_lane(rig: &mut Rig, rng: &mut StdRng) {
    let user = format!("user{}", rng.random_range(0..8));
    if rng.random() {
        rig.empty_lane(&user);
    } else {
        rig.change_work(GroupChange::ResumeLanes(vec![lane_of_sender(&user)]));
    }
}

/// A member may leave while the backlog is being adopted.
fn redeclare(rig: &mut Rig, rng: &mut StdRng) {
    let (mut declaration, mut settings) = (GroupDeclaration::default(), WorkSettings::default());
    declaration.messages_max = std::num::NonZeroU64::new(rng.random_range(0..3) * 100);
    settings.is_ordered = rng.random();
    settings.ack_wait_secs = rng.random_range(1..10);
    settings.park_after_secs = rng.random_range(1..4);
    let change = GroupChange::DeclareWork(declaration, rng.random_bool(0.7).then_some(settings));
    rig.node.submit_operation(Operation::ChangeGroup(key(), Box::new(change))).unwrap();
    if let Some(id) = rig.connections.remove("u") {
        rig.node.detach(id, Detach::default());
    }
    rig.reply().unwrap();
}

fn respond(rig: &mut Rig, rng: &mut StdRng, name: &str) {
    for (packet_id, _) in rig.take_jobs(name) {
        let (state, id) = (&rig.store.state, rig.connections[name]);
        match rng.random_range(0..20) {
            0 => {}
            1 => drop(rig.node.nacked(state, id, packet_id, Q1, Nack::Return)),
            2 => drop(rig.node.nacked(state, id, packet_id, Q1, Nack::Discard)),
            3..8 => drop(rig.node.nacked(state, id, packet_id, Q1, REFUSAL)),
            _ => drop(rig.node.settled(state, id, packet_id, Q1)),
        }
    }
}
