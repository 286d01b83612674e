#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod encoding;
pub mod leadership;
mod members;
mod metrics;
pub mod runtime;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod tasks;
mod transport;
mod view;
pub mod wire;

use ciqadamq_core::NodeId;
pub use encoding::{EncodingError, decode, encode, encode_part};
pub use members::{CAUGHT_UP_WITHIN, Incarnation, Member, Membership, is_quorum, matched_index};
pub use metrics::RaftGauges;
use openraft::{Entry, RaftTypeConfig};
pub use transport::{Envelope, Request, Transport, reply, rpc_error};
pub use view::view;

/// openraft's report on one node.
pub type Metrics = openraft::RaftMetrics<NodeId, Member>;

/// The openraft types of a group whose nodes are [`Member`]s.
pub trait Group: RaftTypeConfig<NodeId = NodeId, Node = Member, Entry = Entry<Self>> {}

impl<C: RaftTypeConfig<NodeId = NodeId, Node = Member, Entry = Entry<C>>> Group for C {}
