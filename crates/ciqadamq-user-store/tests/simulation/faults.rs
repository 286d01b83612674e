//! The faults. Each returns when it has lasted long enough; [`World::repair`] then ends it.

use std::fs;
use std::time::Duration;

use ciqadamq_consensus::simulation::{duration, number};
use ciqadamq_core::{ClusterPart as _, NodeId};
use futures::future::join_all;
use tokio::time::sleep;

use crate::workload::Workload;
use crate::world::{Image, World};

/// Longer than a stall may be.
const LASTS: Duration = Duration::from_secs(7);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Crash,
    PlannedStop,
    RewoundDisk,
    SlowDisk,
    HungDisk,
    /// The process is stopped, and its clocks and sockets are not.
    Paused,
    /// The process resumes at about the time when the others time it out.
    PausedBriefly,
    Isolated,
    CannotBeCalled,
    CannotCall,
    OneLinkCut,
    /// The leader's only follower loses the end of its log, and is then cut off from the leader too.
    ForgottenEntry,
    /// The same with a rewound disk, which the follower cannot notice.
    MajorityForgets,
    PowerCutEverywhere,
    /// The leader dies while another voter's writes take a second.
    SlowVoter,
    /// A node returns with an empty disk, and an operator removes it and adds it again.
    LostDisk,
    /// The calls of a handover arrive again after it.
    LateCalls,
    /// The leader is paused in the middle of a handover.
    PausedHandover,
    /// Calls between all nodes are delayed, lost and repeated.
    UnreliableCalls,
}

impl Fault {
    pub const ALL: [Self; 19] = [
        Self::Crash,
        Self::PlannedStop,
        Self::RewoundDisk,
        Self::SlowDisk,
        Self::HungDisk,
        Self::Paused,
        Self::PausedBriefly,
        Self::Isolated,
        Self::CannotBeCalled,
        Self::CannotCall,
        Self::OneLinkCut,
        Self::ForgottenEntry,
        Self::MajorityForgets,
        Self::PowerCutEverywhere,
        Self::SlowVoter,
        Self::LostDisk,
        Self::LateCalls,
        Self::PausedHandover,
        Self::UnreliableCalls,
    ];

    /// Whether it affects only a minority, so that the others must go on.
    pub fn is_single(self) -> bool {
        (self as u8) < Self::ForgottenEntry as u8
    }

    pub fn keeps_links(self) -> bool {
        !(Self::Isolated as u8..=Self::MajorityForgets as u8).contains(&(self as u8)) && self != Self::UnreliableCalls
    }

    /// A single fault hits one node of three, or two of five. Returns the nodes that had to go on.
    pub async fn inject(self, workload: &Workload, hits_leader: bool) -> Vec<NodeId> {
        let world = &workload.world;
        let roles = world.roles();
        if !self.is_single() {
            self.inject_several(workload, roles.try_into().unwrap()).await;
            return Vec::new();
        }
        let faulty = &roles[usize::from(!hits_leader)..][..roles.len() / 2];
        join_all(faulty.iter().map(|id| self.inject_on(world, *id))).await;
        world.ids().filter(|id| !faulty.contains(id)).collect()
    }

    async fn inject_on(self, world: &World, id: NodeId) {
        let lasts = sleep(LASTS);
        let node = world.node(id).unwrap();
        let others: Vec<_> = world.roles().into_iter().filter(|other| *other != id).collect();
        match self {
            Self::Crash => world.kill(id).await,
            Self::PlannedStop => stop(world, id).await,
            Self::RewoundDisk => {
                let image = Image::take(&world.path(id));
                sleep(duration(0..1500)).await;
                world.kill(id).await;
                image.restore();
                world.start(id).await;
            }
            Self::SlowDisk => node.users.delay_writes(duration(700..2500)),
            Self::HungDisk => node.users.delay_writes(LASTS + duration(0..12_000)),
            Self::Paused => node.process.pause(),
            Self::PausedBriefly => pause(world, id, duration(300..3000)).await,
            Self::Isolated => others.iter().for_each(|other| world.network.cut(id, *other)),
            Self::CannotBeCalled => others.iter().for_each(|other| world.network.block(*other, id)),
            Self::CannotCall => others.iter().for_each(|other| world.network.block(id, *other)),
            Self::OneLinkCut => match number(0..3) {
                0 => world.network.block(id, others[0]),
                1 => world.network.block(others[0], id),
                _ => world.network.cut(id, others[0]),
            },
            _ => unreachable!(),
        }
        lasts.await;
    }

    async fn inject_several(self, workload: &Workload, [a, b, c]: [NodeId; 3]) {
        let world = &*workload.world;
        match self {
            Self::ForgottenEntry | Self::MajorityForgets => {
                world.network.cut(a, c);
                let image = Image::take(&world.path(b));
                // Node `c` must not learn how far node `b` has come, or it would tell it.
                world.network.cut(b, c);
                workload.create(a).await.unwrap();
                world.network.cut(a, b);
                world.kill(b).await;
                let write_count = world.path(b).join("raft/last-revision");
                let count = fs::read(&write_count).unwrap();
                image.restore();
                if self == Self::ForgottenEntry {
                    fs::write(write_count, count).unwrap();
                }
                world.network.heal();
                world.network.cut(a, b);
                world.network.cut(a, c);
                world.start(b).await;
                sleep(duration(2500..8000)).await;
            }
            Self::PowerCutEverywhere => {
                join_all([a, b, c].map(|id| world.kill(id))).await;
                for id in [a, b, c] {
                    world.start(id).await;
                    sleep(duration(0..2000)).await;
                }
            }
            Self::SlowVoter => {
                world.node(b).unwrap().users.delay_writes(Duration::from_secs(1));
                world.kill(a).await;
                while workload.create(c).await.is_none() {
                    sleep(Duration::from_millis(200)).await;
                }
            }
            Self::LostDisk => {
                let [lost, other] = if number(0..2) == 0 { [a, b] } else { [b, c] };
                world.kill(lost).await;
                fs::remove_dir_all(world.path(lost)).unwrap();
                world.start(lost).await;
                let users = &world.node(other).unwrap().users;
                while users.raft().voters.contains(&lost) {
                    drop(users.remove_member(lost).await);
                    sleep(Duration::from_millis(200)).await;
                }
                while users.add_member(lost, &lost.to_string()).await.is_err() {
                    sleep(Duration::from_millis(200)).await;
                }
            }
            Self::UnreliableCalls => {
                world.network.make_unreliable();
                sleep(LASTS).await;
            }
            Self::LateCalls => {
                let calls = world.network.record(stop(world, a)).await;
                world.start(a).await;
                sleep(duration(0..3000)).await;
                join_all(calls.into_iter().map(|call| world.network.repeat(call))).await;
            }
            Self::PausedHandover => {
                let interruption = async {
                    sleep(duration(0..12)).await;
                    pause(world, a, duration(500..6000)).await;
                };
                tokio::join!(world.node(a).unwrap().process.clone().run(stop(world, a)), interruption);
            }
            _ => unreachable!(),
        }
    }
}

async fn pause(world: &World, id: NodeId, time: Duration) {
    let Some(node) = world.node(id) else { return };
    node.process.pause();
    sleep(time).await;
    node.process.resume();
}

async fn stop(world: &World, id: NodeId) {
    world.node(id).unwrap().users.hand_over().await;
    world.kill(id).await;
}
