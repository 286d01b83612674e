//! The totals of a cluster, and the samples of its last hour.

use ciqadamq_core::{NodeStatistics, Statistics, Timeline};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Stats))]
pub struct Stats {
    /// online and offline sessions
    pub sessions: u64,
    /// retained messages
    pub retained: u64,
    pub nodes: Vec<NodeStats>,
    /// nodes that did not respond within a second
    pub unreachable_nodes: Vec<u64>,
}

/// Messages are counted from the node's start.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = NodeStats))]
pub struct NodeStats {
    pub id: u64,
    /// connected clients
    pub connections: u64,
    /// messages that passed the ACL
    pub received: u64,
    /// PUBLISH packets sent to clients
    pub sent: u64,
    /// messages that left a session's queue unsent
    pub dropped: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = History))]
pub struct History {
    /// the time between two samples
    pub interval_secs: u32,
    /// `mqtt.msg_max_bytes`; 0 means no limit
    pub store_bytes_max: u64,
    /// `mqtt.msg_max_msgs`; 0 means no limit
    pub store_messages_max: u64,
    pub nodes: Vec<NodeHistory>,
    /// nodes that did not respond within a second
    pub unreachable_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = NodeHistory))]
pub struct NodeHistory {
    pub id: u64,
    /// oldest first
    pub samples: Vec<Sample>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Sample))]
pub struct Sample {
    /// Unix time in milliseconds; a multiple of the interval
    pub at: i64,
    /// clients connected to this node
    pub connections: u64,
    /// sessions in the whole cluster
    pub sessions: u64,
    /// messages that passed the ACL since the node's start
    pub received: u64,
    /// PUBLISH packets sent to clients since then
    pub sent: u64,
    /// messages that left a queue unsent since then
    pub dropped: u64,
    /// messages and requests that a limit of the store, a queue or a user has refused since then
    pub refused: u64,
    /// messages that wait for this node's sessions
    pub queued: u64,
    /// stored messages in the whole cluster, each counted once
    pub store_messages: u64,
    /// their size
    pub store_bytes: u64,
    /// resident memory; null except on Linux
    #[salvo(schema(required))]
    pub memory_bytes: Option<u64>,
    /// the size of the session store's files
    pub disk_bytes: u64,
    /// free space on their file system
    #[salvo(schema(required))]
    pub disk_free_bytes: Option<u64>,
}

impl From<Statistics> for Stats {
    fn from(Statistics { sessions, retained, nodes, unreachable }: Statistics) -> Self {
        Self { sessions, retained, nodes: nodes.into_iter().map(Into::into).collect(), unreachable_nodes: unreachable }
    }
}

impl From<NodeStatistics> for NodeStats {
    fn from(NodeStatistics { id, connections, received, sent, dropped }: NodeStatistics) -> Self {
        Self { id, connections, received, sent, dropped }
    }
}

impl From<Timeline> for History {
    fn from(timeline: Timeline) -> Self {
        let nodes = timeline.nodes.into_iter();
        let nodes =
            nodes.map(|(id, samples)| NodeHistory { id, samples: samples.into_iter().map(Into::into).collect() });
        Self {
            interval_secs: timeline.interval_secs,
            store_bytes_max: timeline.store_bytes_max,
            store_messages_max: timeline.store_messages_max,
            nodes: nodes.collect(),
            unreachable_nodes: timeline.unreachable,
        }
    }
}

impl From<ciqadamq_core::Sample> for Sample {
    fn from(sample: ciqadamq_core::Sample) -> Self {
        Self {
            at: sample.at,
            connections: sample.connections,
            sessions: sample.sessions,
            received: sample.received,
            sent: sample.sent,
            dropped: sample.dropped,
            refused: sample.refused,
            queued: sample.queued,
            store_messages: sample.store_messages,
            store_bytes: sample.store_bytes,
            memory_bytes: sample.memory_bytes,
            disk_bytes: sample.disk_bytes,
            disk_free_bytes: sample.disk_free_bytes,
        }
    }
}
