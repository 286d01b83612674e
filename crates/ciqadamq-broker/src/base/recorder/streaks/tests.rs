use std::collections::BTreeSet;

use ciqadamq_session_state::{PayloadId, SessionId};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::super::Awaited;
use super::*;

const SECOND: Millis = 1000;
const MINUTE: Millis = 60 * SECOND;

fn device(userid: &str, client_id: &str) -> Device {
    Device { client_id: client_id.into(), username: userid.into(), userid: Some(userid.into()) }
}

fn unacknowledged(payload: u64, bytes: u32) -> Trouble {
    Trouble::Unacknowledged(Awaited::Logged { session: SessionId::default(), payload: PayloadId(payload), bytes })
}

fn listed(streaks: &mut Streaks, now: Millis) -> BTreeSet<String> {
    streaks.proven(now).map(|streak| streak.device.client_id.to_string()).collect()
}

/// The number of the failure with which a device is listed, if it fails at this interval for a day.
fn first_listed(interval: Millis, trouble: impl Fn(u64) -> Trouble) -> Option<Millis> {
    let mut streaks = Streaks::default();
    (1..24 * 60 * MINUTE / interval).find(|number| {
        let now = number * interval;
        streaks.note(device("ann", "phone"), trouble(number.unsigned_abs()), now);
        !listed(&mut streaks, now).is_empty()
    })
}

#[test]
fn a_slow_reader_is_never_listed() {
    assert_eq!(first_listed(10 * SECOND, |ping| unacknowledged(ping / 30, 0)), None);
    assert_eq!(first_listed(10 * SECOND, |_| unacknowledged(1, 0)), Some(31));
}

#[test]
fn a_picture_gets_the_time_that_a_slow_link_needs() {
    assert_eq!(first_listed(MINUTE, |_| unacknowledged(1, 600_000)), Some(16));
}

#[test]
fn rare_or_changing_failures_are_never_listed() {
    assert_eq!(first_listed(4 * MINUTE, |_| Trouble::Displaced), None);
    assert_eq!(first_listed(4 * MINUTE, |_| Trouble::PacketTooLarge), None);
    assert_eq!(first_listed(SECOND, |number| Trouble::ProtocolError((number / 4).to_string().into())), None);
}

#[test]
fn a_flood_of_client_ids_takes_only_its_own_share() {
    let mut streaks = Streaks::default();
    for number in 0..STREAKS_MAX {
        let flooder = device("mallory", &number.to_string());
        streaks.note(Device { userid: None, ..flooder.clone() }, Trouble::PacketTooLarge, 0);
        streaks.note(flooder, Trouble::PacketTooLarge, 0);
    }
    assert_eq!(streaks.len, STREAKS_PER_USERID + STREAKS_WITHOUT_USERID);
    (0..5).for_each(|_| streaks.note(device("ann", "phone"), Trouble::PacketTooLarge, 0));
    assert_eq!(listed(&mut streaks, 0), ["phone".to_owned()].into());
}

#[test]
fn more_stuck_devices_than_places_fill_the_list_and_leave_no_memory_behind() {
    let mut streaks = Streaks::default();
    for round in 0..5 {
        for name in (0..2 * STREAKS_MAX).map(|number| number.to_string()) {
            streaks.note(device(&name, &name), Trouble::PacketTooLarge, round * MINUTE);
        }
    }
    assert_eq!(streaks.proven(5 * MINUTE).count(), STREAKS_MAX);
    assert_eq!(streaks.proven(8 * MINUTE).count(), 0);
    assert!(streaks.by_userid.is_empty() && streaks.len == 0);
}

/// Applies the manual's rules to all failures of one kind that a device has ever had.
fn is_stuck_by_the_manual(failures: &[(Millis, Trouble)], now: Millis) -> bool {
    let Some((last_at, latest)) = failures.last() else { return false };
    let (count_min, duration_min, pause_max) = match latest {
        Trouble::Unacknowledged(message) => (5, 5 * MINUTE + Millis::from(message.bytes()), 15 * MINUTE),
        Trouble::ProtocolError(_) | Trouble::PacketTooLarge => (5, 0, 3 * MINUTE),
        Trouble::Displaced => (20, 0, 3 * MINUTE),
    };
    let mut count = 0;
    let mut since = now;
    for (at, trouble) in failures.iter().rev() {
        if trouble != latest || since - at > pause_max {
            break;
        }
        count += 1;
        since = *at;
    }
    count >= count_min && last_at - since >= duration_min
}

#[test]
fn random_failures_beside_a_flood_are_judged_as_the_manual_says() {
    let mut stuck_kinds = BTreeSet::new();
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut streaks = Streaks::default();
        let mut model = BTreeMap::<_, Vec<_>>::new();
        let mut now = 0;
        for step in 0..1500 {
            now += random.random_range(0..if step % 300 == 0 { 20 * MINUTE } else { 6 * SECOND });
            let client_id = ["ann-phone", "ann-tablet", "bob-phone"][random.random_range(0..3)];
            let variation = u64::from(random.random_ratio(1, 12));
            let kind = random.random_range(0..4);
            let trouble = match kind {
                0 => unacknowledged(variation, 20_000),
                1 => Trouble::ProtocolError(variation.to_string().into()),
                2 => Trouble::PacketTooLarge,
                _ => Trouble::Displaced,
            };
            streaks.note(device("mallory", &step.to_string()), trouble.clone(), now);
            streaks.note(device(&client_id[..3], client_id), trouble.clone(), now);
            model.entry((client_id, kind)).or_default().push((now, trouble));

            let stuck = model.iter().filter(|(_, failures)| is_stuck_by_the_manual(failures, now));
            let stuck: Vec<_> = stuck.map(|(key, _)| *key).collect();
            let expected = stuck.iter().map(|(client_id, _)| client_id.to_string()).collect();
            assert_eq!(listed(&mut streaks, now), expected, "seed {seed}, step {step}");
            assert_eq!(streaks.proven(now).count(), stuck.len(), "seed {seed}, step {step}");
            assert!(streaks.len <= model.len() + STREAKS_PER_USERID, "seed {seed}, step {step}");
            stuck_kinds.extend(stuck.iter().map(|(_, kind)| *kind));
        }
    }
    assert_eq!(stuck_kinds.len(), 4);
}
