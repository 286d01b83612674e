//! What the other nodes notice when one stops or dies, and what must not change the leader. The times are simulated.

use std::time::Duration;

use ciqadamq_core::{ClusterPart as _, NodeId};
use ciqadamq_session_log::simulation::duration;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::distance::{in_cluster, train};
use crate::faults::stop;
use crate::workload::sized;
use crate::world::World;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const GAP: Duration = Duration::from_millis(10);
const PICTURE_BYTES: usize = 200_000;
/// More than the log keeps in memory.
const PICTURES: usize = 60;
const RECEIVED: &str = "ciqadamq_sessions_received_bytes_total";

async fn store_pictures(world: &World, node: NodeId) {
    for _ in 0..PICTURES {
        world.broker(node).unwrap().store(sized(PICTURE_BYTES)).await.unwrap();
    }
}

/// Runs `event` during two seconds of messages on these nodes, and returns the longest time of one.
async fn longest_wait(world: &World, nodes: &[NodeId], event: impl Future<Output = ()>) -> Duration {
    world.ids().for_each(|node| world.network.separate(node, ROUND_TRIP));
    let event = async {
        sleep(duration(300..600)).await;
        event.await;
    };
    let (times, ()) = tokio::join!(join_all(nodes.iter().map(|node| train(world, *node, 200, GAP))), event);
    times.into_iter().flatten().max().unwrap()
}

#[test]
fn a_new_leader_sends_only_the_entries_that_a_follower_lacks() {
    in_cluster(0, 3, async |world, roles| {
        store_pictures(world, roles[0]).await;
        world.all_equal().await;
        let before = world.count(RECEIVED);
        stop(world, roles[0]).await;
        world.broker(roles[1]).unwrap().store(sized(100)).await.unwrap();
        let received = world.count(RECEIVED) - before;
        assert!(received < PICTURE_BYTES as u64, "{received}");

        store_pictures(world, roles[1]).await;
        stop(world, world.roles()[0]).await;
        let before = world.count(RECEIVED);
        world.repair();
        world.all_equal().await;
        assert_eq!((world.count(RECEIVED) - before) as usize / PICTURE_BYTES, PICTURES);
    });
}

#[test]
fn a_node_that_stops_delays_neither_messages_nor_subscriptions() {
    for seed in 0..20 {
        in_cluster(seed, if seed % 5 == 0 { 5 } else { 3 }, async |world, roles| {
            let mut others = roles.to_vec();
            let stopping = others.remove(seed as usize % 2);
            let stop_and_subscribe = async {
                stop(world, stopping).await;
                let (log, began) = (&world.broker(others[0]).unwrap().log, Instant::now());
                let index = *log.applied().borrow();
                log.applied_everywhere(index).await;
                assert!(began.elapsed() < 3 * ROUND_TRIP, "seed {seed}: {:?}", began.elapsed());
            };
            let wait = longest_wait(world, &others, stop_and_subscribe).await;
            assert!(wait < Duration::from_millis(100) + 10 * ROUND_TRIP, "seed {seed}: {wait:?}");
        });
    }
}

#[test]
fn a_killed_leader_is_replaced_once_its_probe_is_overdue() {
    for seed in 0..20 {
        let wait = in_cluster(seed, 3, async |world, roles| {
            longest_wait(world, &roles[1..], async { world.kill(roles[0]).await }).await
        });
        assert!(wait < Duration::from_millis(450) + 10 * ROUND_TRIP, "seed {seed}: {wait:?}");
    }
}

#[test]
fn a_firewall_that_rejects_for_a_moment_does_not_depose_a_leader_that_still_calls() {
    for seed in 0..10 {
        in_cluster(seed, 3, async |world, roles| {
            let term = || world.broker(roles[1]).unwrap().log.raft().term;
            sleep(duration(2000..2300)).await;
            let before = term();
            world.network.reject(roles[0]);
            sleep(Duration::from_millis(700)).await;
            world.network.heal();
            sleep(Duration::from_secs(3)).await;
            assert_eq!(term(), before, "seed {seed}");
        });
    }
}

#[test]
fn disks_that_become_slow_together_cause_no_election() {
    let has_election = |&(sync_ms, pause_ms, position): &(u64, u64, usize)| {
        in_cluster(sync_ms, 3, async |world, roles| {
            let broker = world.broker(roles[position]).unwrap();
            train(world, roles[position], 10, GAP).await;
            let term = broker.log.raft().term;
            world.machines.values().for_each(|machine| *machine.sync_time.lock() = Duration::from_millis(sync_ms));
            for _ in 0..8 {
                broker.store(sized(100)).await.unwrap();
                sleep(Duration::from_millis(pause_ms)).await;
            }
            broker.log.raft().term != term
        })
    };
    let mut cases = Vec::new();
    // With slower syncs, an entry takes so long that the leader counts as stalled.
    for sync_ms in [120, 250, 400, 550] {
        for pause_ms in [0, 100, 3000] {
            cases.extend([0, 1].map(|position| (sync_ms, pause_ms, position)));
        }
    }
    cases.retain(has_election);
    assert_eq!(cases, []);
}

#[test]
fn one_slow_append_of_a_follower_does_not_protect_a_hung_leader() {
    let wait = in_cluster(0, 3, async |world, roles| {
        let set_sync_ms = |node: NodeId, ms| *world.machines[&node].sync_time.lock() = Duration::from_millis(ms);
        train(world, roles[1], 10, GAP).await;
        sleep(Duration::from_secs(2)).await;
        set_sync_ms(roles[2], 900);
        train(world, roles[1], 1, GAP).await;
        sleep(Duration::from_millis(100)).await;
        set_sync_ms(roles[2], 0);
        sleep(Duration::from_millis(1200)).await;
        set_sync_ms(roles[0], 10_000);
        train(world, roles[1], 1, GAP).await[0]
    });
    assert!(wait < Duration::from_millis(1500), "{wait:?}");
}
