//! How long proposals take between distant nodes, without a fault. The times are simulated.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use ciqadamq_session_log::simulation::{self, duration};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::NO_CHECKPOINTS;
use crate::run::Plan;
use crate::workload::sized;
use crate::world::World;

const ROUND_TRIP: Duration = Duration::from_millis(60);

/// Runs `test` on a ready cluster. It gets the nodes, the leader first.
pub fn in_cluster<T>(seed: u64, nodes: u64, test: impl AsyncFnOnce(&Arc<World>, &[NodeId]) -> T) -> T {
    let run = simulation::run(seed, &[], async {
        let world = World::new(&Plan { nodes, checkpoint_bytes: NO_CHECKPOINTS, ..Plan::new(0) });
        world.ids().for_each(|id| world.start(id));
        world.all_ready().await;
        let result = test(&world, &world.roles()).await;
        world.shut_down().await;
        result
    });
    let (result, has_panicked) = run.unwrap();
    assert!(!has_panicked);
    result
}

/// Stores small messages that begin `gap` apart, and returns how long each has taken.
pub async fn train(world: &World, node: NodeId, messages: u32, gap: Duration) -> Vec<Duration> {
    let broker = &world.broker(node).unwrap();
    let store = |position: u32| async move {
        sleep(position * gap).await;
        let began = Instant::now();
        broker.store(sized(100)).await.unwrap();
        began.elapsed()
    };
    join_all((0..messages).map(store)).await
}

/// The times of 20 short trains with pauses between them, sorted.
async fn trains(world: &World, node: NodeId) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..20 {
        sleep(duration(400..700)).await;
        times.extend(train(world, node, 4, ROUND_TRIP / 4).await);
    }
    times.sort_unstable();
    times
}

/// The time that three in four do not exceed. The simulation refuses one stream in twenty, and a train needs several.
fn usual(sorted: &[Duration]) -> Duration {
    sorted[sorted.len() * 3 / 4]
}

#[test]
fn a_message_does_not_wait_for_the_round_trip_of_the_one_before() {
    in_cluster(0, 3, async |world, roles| {
        roles.iter().for_each(|node| world.network.separate(*node, ROUND_TRIP));
        for node in &roles[..2] {
            let times = trains(world, *node).await;
            assert!(times[0] > ROUND_TRIP && usual(&times) < ROUND_TRIP * 3 / 2, "{times:?}");
        }
    });
}

#[test]
fn the_farthest_of_five_nodes_learns_of_the_last_commit_without_a_heartbeat() {
    in_cluster(0, 5, async |world, roles| {
        roles.iter().for_each(|node| world.network.separate(*node, ROUND_TRIP));
        world.network.separate(roles[4], ROUND_TRIP * 4 / 3);
        let times = trains(world, roles[4]).await;
        assert!(usual(&times) < 3 * ROUND_TRIP, "{times:?}");
    });
}

#[test]
fn the_batches_of_a_far_node_keep_their_order_among_large_messages() {
    let times = in_cluster(0, 3, async |world, roles| {
        world.network.separate(roles[2], ROUND_TRIP / 3);
        // The leader encodes a large entry on another thread.
        simulation::slow_down_work(Duration::from_millis(10));
        world.machines.values().for_each(|machine| *machine.sync_time.lock() = Duration::from_millis(2));
        let leader = world.broker(roles[0]).unwrap();
        let pictures = async {
            for _ in 0..30 {
                leader.store(sized(1_100_000)).await.unwrap();
                sleep(duration(80..100)).await;
            }
        };
        tokio::join!(train(world, roles[2], 3000, Duration::from_millis(1)), pictures).0
    });
    // After a gap, the node would wait for a second before it repeats its proposals.
    let longest = times.into_iter().max().unwrap();
    assert!(longest < 5 * ROUND_TRIP, "{longest:?}");
}

#[test]
fn a_burst_does_not_outrun_a_node_with_a_thinner_link() {
    let times = in_cluster(0, 3, async |world, roles| {
        roles.iter().for_each(|node| world.network.separate(*node, ROUND_TRIP));
        // The link carries two full batches in a round trip.
        world.network.limit_bandwidth(roles[2], 8_000_000);
        let leader = world.broker(roles[0]).unwrap();
        let end = Instant::now() + Duration::from_secs(6);
        let publisher = async |_| {
            while Instant::now() < end {
                leader.store(sized(50_000)).await.unwrap();
            }
        };
        tokio::join!(train(world, roles[2], 60, Duration::from_millis(100)), join_all((0..40).map(publisher))).0
    });
    // A node that is 1.5 s behind has no lease.
    assert!(times.iter().all(|time| *time < Duration::from_millis(1200)), "{times:?}");
}
