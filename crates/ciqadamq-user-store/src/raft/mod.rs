//! The replicated log of user changes, built on openraft.
//!
//! **The model.** A change is a log entry that a quorum of the members has on disk. Every member applies the same
//! entries in the same order to its [`UserStore`](crate::UserStore). A single node is a log with one voter, so all
//! deployments use the same code.
//!
//! **The path of a change.** [`ReplicatedUsers::execute`](directory::ReplicatedUsers) puts it in a bounded queue.
//! `proposer` sends all waiting changes to the leader as one batch, which becomes one entry and costs one fsync on each
//! member. The outcome is the result of applying that entry. Before it responds, the node waits for the other reachable
//! members, so that the user can log in on any of them.
//!
//! **Retries.** A batch carries the *reign* (term and leader) in which it was proposed, and has no effect in any other.
//! Once this node has applied an entry of a later reign, a missing batch can never take effect, so it is safe to
//! propose it again. If the outcome is still unknown at the deadline, the caller is told so.
//!
//! **Identity.** Every data directory has a random *incarnation*, which is part of the membership. A node that returns
//! with an empty directory has forgotten its votes. It cannot vote until an operator removes it and adds it again.
//!
//! | file | idea |
//! | --- | --- |
//! | `types.rs` | entries, and the calls between nodes |
//! | `log.rs` | log, vote and incarnation on sled |
//! | `machine.rs`, `snapshot.rs` | applies entries to the user store; encodes snapshots |
//! | `network.rs`, `service.rs` | outgoing and incoming calls |
//! | `node.rs` | starts, supervises and restarts this node's raft |
//! | `repair.rs` | fetches a snapshot when the log was purged too early |
//! | `probes.rs`, `status.rs`, `disk_watch.rs` | what members report to each other, apart from openraft |
//! | `host.rs` | connects the group to the leadership layer of `ciqadamq-consensus` |
//! | `comparison.rs` | detects a history that differs from the cluster's |
//! | `recovery.rs`, `standing.rs`, `rewound.rs` | brings back a node that has diverged or forgotten |
//! | `erasure.rs` | removes deleted users from the files within a time limit |
//! | `events.rs` | the metrics of those faults |
//! | `formation.rs` | how a cluster begins, and how a node learns that it has caught up |
//! | `proposer.rs`, `proposed.rs` | proposes changes; the batches that a leader has received |
//! | `visibility.rs` | members apply a change before it is acknowledged, or refuse reads |
//! | `identity.rs` | the stores by which the nodes recognise their own cluster |
//! | `members.rs` | adds and removes members |
//! | `error.rs`, `not_ready.rs` | why a part failed; why the node refuses logins |
//! | `directory.rs` | the `UserDirectory` of the broker |

mod comparison;
mod directory;
mod disk_watch;
mod erasure;
mod error;
mod events;
mod formation;
mod history;
mod host;
mod identity;
mod log;
mod machine;
mod members;
mod network;
mod node;
mod not_ready;
mod probes;
mod proposed;
mod proposer;
mod recovery;
mod repair;
mod rewound;
mod rounds;
mod service;
mod snapshot;
mod standing;
mod status;
#[cfg(test)]
mod suite;
mod types;
mod visibility;

pub(crate) use ciqadamq_consensus::RaftGauges;
use ciqadamq_consensus::wire;
pub use directory::{ReplicatedUsers, StartError};
pub use node::{RaftConfig, Timing};
