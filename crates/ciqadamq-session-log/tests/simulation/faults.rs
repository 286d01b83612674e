//! The faults. Each returns when it has lasted long enough; [`World::repair`] then ends it.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_core::{ClusterPart as _, NodeId};
use ciqadamq_session_log::simulation::{duration, number};
use ciqadamq_session_state::LATEST_VERSION;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::disk::{self, Image};
use crate::workload;
use crate::world::{World, until};

/// Long enough for the stall and for a measurement of the rate after it.
const LASTS: Duration = Duration::from_millis(6500);
const DAY: i64 = 86_400_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Crash,
    /// A crash that refuses no connections and tears the log.
    PowerCut,
    PlannedStop,
    LostDisk,
    RewoundDisk,
    DamagedFile,
    ClockAhead,
    ClockBehind,
    SlowDisk,
    HungDisk,
    Isolated,
    CannotBeCalled,
    /// A firewall rejects the calls to the node at once.
    RejectsCalls,
    CannotCall,
    OneLinkCut,
    /// Probes reach the node, and calls with messages do not, as on a link with a wrong MTU.
    LargeCallsLost,
    /// The process is stopped, and its clocks and sockets are not.
    Paused,
    /// The process resumes at about the time at which the other nodes give it up.
    PausedBriefly,
    /// The leader's only follower forgets its last entry, and is then cut off from the leader too.
    ForgottenEntry,
    /// Like `ForgottenEntry`, but with a rewound disk, which the follower cannot notice.
    MajorityForgets,
    /// Like `MajorityForgets`, but for so long that the old leader needs a snapshot.
    MajorityForgetsAndPurges,
    PowerCutEverywhere,
    /// The leader dies while another voter's syncs take a second.
    SlowVoter,
    /// A follower needs a snapshot from a leader with a damaged payload file.
    DamagedSnapshot,
    /// Each node has damaged payloads, which another node has intact. All restart while their links come and go.
    DamagedPayloads,
    /// Like `DamagedPayloads`, but the damage occurs while the nodes run, and one of them needs a snapshot.
    DamagedPayloadsAndAbsence,
    RollingUpgrade,
    /// The calls of a handover arrive again after it, as from a leader that was paused.
    LateCalls,
    /// A follower restarts without its user directory, and the leader is then silent for two seconds.
    LostUsers,
    /// The leader is paused in the middle of a handover, and goes on after the others have replaced it.
    PausedHandover,
    /// Batches, appends and all other calls are delayed, lost and repeated.
    UnreliableCalls,
    /// Like `UnreliableCalls`, and the leader dies and returns meanwhile.
    UnreliableCallsAndCrash,
}

/// The nodes that had to go on during a fault, and from when.
pub struct Survivors {
    pub nodes: Vec<NodeId>,
    pub since: Instant,
}

impl Fault {
    pub const ALL: [Self; 32] = [
        Self::Crash,
        Self::PowerCut,
        Self::PlannedStop,
        Self::LostDisk,
        Self::RewoundDisk,
        Self::DamagedFile,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::SlowDisk,
        Self::HungDisk,
        Self::Isolated,
        Self::CannotBeCalled,
        Self::RejectsCalls,
        Self::CannotCall,
        Self::OneLinkCut,
        Self::LargeCallsLost,
        Self::Paused,
        Self::PausedBriefly,
        Self::ForgottenEntry,
        Self::MajorityForgets,
        Self::MajorityForgetsAndPurges,
        Self::PowerCutEverywhere,
        Self::SlowVoter,
        Self::DamagedSnapshot,
        Self::DamagedPayloads,
        Self::DamagedPayloadsAndAbsence,
        Self::RollingUpgrade,
        Self::LateCalls,
        Self::LostUsers,
        Self::PausedHandover,
        Self::UnreliableCalls,
        Self::UnreliableCallsAndCrash,
    ];

    /// Whether the fault affects only a minority, so that the other nodes must go on.
    pub fn is_single(self) -> bool {
        (self as u8) < Self::ForgottenEntry as u8
    }

    pub fn damages_only_payloads(self) -> bool {
        matches!(self, Self::DamagedSnapshot | Self::DamagedPayloads | Self::DamagedPayloadsAndAbsence)
    }

    pub fn loses_entries(self) -> bool {
        matches!(self, Self::MajorityForgets | Self::MajorityForgetsAndPurges)
    }

    /// A single fault hits one node of three, or two of five.
    pub async fn inject(self, world: &Arc<World>, hits_leader: bool) -> Option<Survivors> {
        let roles = world.roles();
        if self == Self::LostUsers {
            return Some(lose_users(world, roles.try_into().unwrap()).await);
        }
        if !self.is_single() {
            self.inject_several(world, roles.try_into().unwrap()).await;
            return None;
        }
        let since = Instant::now();
        let faulty = &roles[usize::from(!hits_leader)..][..roles.len() / 2];
        join_all(faulty.iter().map(|node| self.inject_on(world, *node))).await;
        Some(Survivors { nodes: world.ids().filter(|id| !faulty.contains(id)).collect(), since })
    }

    async fn inject_on(self, world: &Arc<World>, node: NodeId) {
        let lasts = sleep(LASTS);
        let machine = &world.machines[&node];
        let others: Vec<_> = world.roles().into_iter().filter(|other| *other != node).collect();
        match self {
            Self::Crash => world.kill(node).await,
            Self::PowerCut => {
                others.iter().for_each(|other| world.network.cut(node, *other));
                world.kill(node).await;
                disk::tear_tail(&machine.store);
            }
            Self::PlannedStop => stop(world, node).await,
            Self::LostDisk => restart(world, node, || std::fs::remove_dir_all(&machine.store).unwrap()).await,
            Self::RewoundDisk => {
                let image = Image::take(&machine.store);
                sleep(duration(0..500)).await;
                restart(world, node, || image.restore(&machine.store)).await;
            }
            Self::DamagedFile => {
                let damage = || {
                    let files: Vec<_> =
                        ["", "log", "payloads"].iter().flat_map(|dir| disk::files(&machine.store.join(dir))).collect();
                    let file = &files[number(0..files.len() as u64) as usize];
                    disk::flip(file, |used| number(0..used as u64) as usize);
                };
                restart(world, node, damage).await;
            }
            Self::ClockAhead | Self::ClockBehind => {
                machine.clock_offset.store(if self == Self::ClockAhead { DAY } else { -DAY }, SeqCst);
                if number(0..3) == 0 {
                    restart(world, node, || ()).await;
                }
            }
            Self::SlowDisk => *machine.sync_time.lock() = duration(120..2500),
            Self::HungDisk => *machine.sync_time.lock() = LASTS + duration(0..12_000),
            Self::Isolated => others.iter().for_each(|other| world.network.cut(node, *other)),
            Self::CannotBeCalled => others.iter().for_each(|other| world.network.block(*other, node)),
            Self::RejectsCalls => world.network.reject(node),
            Self::CannotCall => others.iter().for_each(|other| world.network.block(node, *other)),
            Self::OneLinkCut => {
                let other = others[number(0..others.len() as u64) as usize];
                let links = [(node, other), (other, node)];
                for (from, to) in &links[[0..1, 1..2, 0..2][number(0..3) as usize].clone()] {
                    world.network.block(*from, *to);
                }
            }
            Self::LargeCallsLost => world.network.narrow(node),
            Self::Paused => world.broker(node).unwrap().process.pause(),
            Self::PausedBriefly => pause(world, node, duration(300..3000)).await,
            _ => unreachable!(),
        }
        lasts.await;
    }

    async fn inject_several(self, world: &Arc<World>, [a, b, c]: [NodeId; 3]) {
        let store = |node: NodeId| &world.machines[&node].store;
        match self {
            Self::ForgottenEntry | Self::MajorityForgets | Self::MajorityForgetsAndPurges => {
                world.network.cut(a, c);
                let image = Image::take(store(b));
                world.broker(a).unwrap().store(workload::retained()).await.unwrap();
                world.network.cut(a, b);
                world.kill(b).await;
                if self.loses_entries() {
                    image.restore(store(b))
                } else {
                    disk::damage_last_frame(store(b))
                }
                world.start(b);
                let millis = if self == Self::MajorityForgetsAndPurges { 10_000..12_000 } else { 2500..5000 };
                sleep(duration(millis)).await;
            }
            Self::PowerCutEverywhere => {
                join_all([a, b, c].map(|node| world.kill(node))).await;
                for node in [a, b, c] {
                    disk::tear_tail(store(node));
                    world.start(node);
                    sleep(duration(0..2000)).await;
                }
            }
            Self::SlowVoter => {
                *world.machines[&b].sync_time.lock() = Duration::from_secs(1);
                world.kill(a).await;
                let survivor = world.broker(c).unwrap();
                while survivor.store(workload::retained()).await.is_none() {}
            }
            Self::DamagedSnapshot => {
                world.kill(c).await;
                let leader = world.broker(a).unwrap();
                leader.store(workload::retained()).await.unwrap();
                let payload = || leader.log.payload(leader.log.state().retained_at("state")?.delivery.payload);
                until(|| payload().is_some_and(|payload| payload.cached().is_none())).await;
                sleep(Duration::from_millis(300)).await;
                while payload().unwrap().read().is_ok() {
                    let files = disk::files(&store(a).join("payloads"));
                    files.iter().for_each(|file| disk::flip(file, |used| number(0..used as u64) as usize));
                }
                world.start(c);
            }
            Self::DamagedPayloads => {
                let topics = store_in_segments(world, a).await;
                join_all([a, b, c].map(|node| world.kill(node))).await;
                damage_all_but_one_copy(world, &topics);
                world.ids().for_each(|node| world.start(node));
                disturb_links(world).await;
            }
            Self::DamagedPayloadsAndAbsence => {
                let topics = store_in_segments(world, a).await;
                world.kill(c).await;
                sleep(duration(0..12_000)).await;
                damage_all_but_one_copy(world, &topics);
                sleep(duration(0..3000)).await;
                world.start(c);
                disturb_links(world).await;
            }
            Self::RollingUpgrade => {
                for node in world.roles() {
                    let version = world.broker(node).unwrap().log.cluster_version().unwrap();
                    assert!(version.current == 1 && version.waiting_for.contains(&node), "{version:?}");
                    stop(world, node).await;
                    world.machines[&node].version_max.store(LATEST_VERSION, SeqCst);
                    world.start(node);
                    world.all_ready().await;
                    sleep(duration(0..1000)).await;
                }
            }
            Self::UnreliableCalls | Self::UnreliableCallsAndCrash => {
                world.network.make_unreliable();
                sleep(duration(500..3000)).await;
                if self == Self::UnreliableCallsAndCrash {
                    restart(world, a, || disk::tear_tail(store(a))).await;
                }
                sleep(LASTS).await;
            }
            Self::LateCalls => {
                let calls = world.network.record(stop(world, a)).await;
                world.start(a);
                sleep(duration(0..3000)).await;
                join_all(calls.into_iter().map(|call| world.network.repeat(call))).await;
            }
            Self::PausedHandover => {
                let leader = world.broker(a).unwrap();
                let interruption = async {
                    sleep(duration(0..12)).await;
                    pause(world, a, duration(500..6000)).await;
                };
                tokio::join!(leader.process.clone().run(stop(world, a)), interruption);
            }
            _ => unreachable!(),
        }
    }
}

/// Stores Retained Messages that contain their topics, and waits until every node has them in a checkpoint.
async fn store_in_segments(world: &World, leader: NodeId) -> Vec<String> {
    let topics: Vec<_> = (0..6).map(|number| format!("lasting/{number}")).collect();
    for topic in &topics {
        world.broker(leader).unwrap().store(workload::lasting(topic)).await.unwrap();
    }
    world.ledger.lock().lasting.clone_from(&topics);
    for broker in world.ids().map(|node| world.broker(node).unwrap()) {
        until(|| topics.iter().all(|topic| broker.log.state().retained_at(topic).is_some())).await;
        let checkpoints = broker.log.status().checkpoints;
        world.broker(leader).unwrap().store(workload::filler()).await.unwrap();
        until(|| broker.log.status().checkpoints > checkpoints).await;
    }
    topics
}

fn damage_all_but_one_copy(world: &World, topics: &[String]) {
    for topic in topics {
        let roles = world.roles();
        let spared = number(0..3) as usize;
        let others = (1..number(2..4) as usize).map(|distance| roles[(spared + distance) % 3]);
        others.for_each(|node| disk::damage_payload(&world.machines[&node].store, topic.as_bytes()));
    }
}

/// Cuts each direction of each link for a fifth of ten seconds.
async fn disturb_links(world: &World) {
    for _ in 0..50 {
        world.network.heal();
        let links = world.ids().flat_map(|from| world.ids().map(move |to| (from, to)));
        links.filter(|_| number(0..5) == 0).for_each(|(from, to)| world.network.block(from, to));
        sleep(Duration::from_millis(200)).await;
    }
}

async fn lose_users(world: &Arc<World>, [a, b, c]: [NodeId; 3]) -> Survivors {
    restart(world, c, || world.machines[&c].has_users.store(false, SeqCst)).await;
    sleep(duration(1000..2000)).await;
    // The node without users may have the longest log, so that it is the only one that can win.
    world.network.cut(a, b);
    sleep(duration(0..2) * 200).await;
    world.network.cut(a, c);
    sleep(Duration::from_secs(2)).await;
    world.network.heal();
    let since = Instant::now();
    sleep(LASTS).await;
    Survivors { nodes: vec![a, b], since }
}

async fn pause(world: &World, node: NodeId, time: Duration) {
    let Some(broker) = world.broker(node) else { return };
    broker.process.pause();
    sleep(time).await;
    broker.process.resume();
}

pub async fn stop(world: &World, node: NodeId) {
    let broker = world.broker(node).unwrap();
    broker.log.hand_over().await;
    broker.log.leave().await;
    world.kill(node).await;
}

/// Kills a node, changes its files, and starts it again soon.
async fn restart(world: &Arc<World>, node: NodeId, meanwhile: impl FnOnce()) {
    world.kill(node).await;
    meanwhile();
    sleep(duration(0..1500)).await;
    world.start(node);
}
