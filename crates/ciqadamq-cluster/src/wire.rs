//! The requests and responses of the internal service [`SERVICE`].

use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{Lane, NodeId, Peers, ServiceError};
use serde::{Deserialize, Serialize};

/// The name of the service.
pub const SERVICE: &str = "routes";
/// Starts every request. A request without it is refused.
const VERSION: [u8; 2] = [0x7f, 2];
pub(crate) const VERSION_MISMATCH: &str = "one node runs an older version of the cluster protocol; upgrade all nodes";

/// A request. Add new variants at the end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Exchanges the caller's state for that of the called node.
    State(NodeState),
    /// Asks whether this boot of `candidate` may start the cluster.
    Promise { candidate: NodeId, boot: u64 },
    /// Refused. It keeps the positions of the later variants.
    Sessions,
    /// Refused, like `Sessions`.
    End,
    /// See [`crate::raft_plugin::introduction`].
    Introduce { to: NodeId },
    /// This boot of the caller has no clients any more, and relies on no list of filters.
    Drained { node: NodeId, boot: u64 },
}

impl Ask {
    pub fn encode(&self) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, VERSION.to_vec())
    }

    pub fn decode(body: &[u8]) -> Result<Self, ServiceError> {
        let body = body.strip_prefix(&VERSION).ok_or_else(|| ServiceError::BadRequest(VERSION_MISMATCH.into()))?;
        postcard::from_bytes(body).map_err(|error| ServiceError::BadRequest(format!("invalid request: {error}")))
    }
}

/// The response to the [`Ask`] in the same position.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    State(NodeState),
    Promised(bool),
    Sessions,
    Ended,
    Introduced,
    Noted,
}

/// The fields of a [`NodeState`] that only a response carries. They follow the encoded [`Answer`].
#[derive(Serialize, Deserialize)]
struct Suffix {
    participation: Participation,
    /// Always `true`. Version 2.8.0 would otherwise call rmqtt's gRPC without a handshake.
    authenticates_grpc: bool,
    lacks_plugin: bool,
}

impl Answer {
    pub fn encode(&self) -> postcard::Result<Vec<u8>> {
        match *self {
            Self::State(NodeState { participation, lacks_plugin, .. }) => {
                postcard::to_stdvec(&(self, Suffix { participation, authenticates_grpc: true, lacks_plugin }))
            }
            _ => postcard::to_stdvec(self),
        }
    }

    fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let (mut answer, rest) = postcard::take_from_bytes(bytes)?;
        if let Self::State(state) = &mut answer {
            let suffix: Suffix = postcard::from_bytes(rest).context(VERSION_MISMATCH)?;
            state.participation = suffix.participation;
            state.lacks_plugin = suffix.lacks_plugin;
        }
        Ok(answer)
    }
}

/// The state that a node reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeState {
    pub node: NodeId,
    /// Distinguishes the processes of one node.
    pub boot: u64,
    pub phase: Phase,
    /// The leader of the routing cluster, or 0.
    pub leader: NodeId,
    /// The node accepts forwarded messages. This stays set until the process ends.
    pub serves: bool,
    /// The node is no member of the user directory: not added yet, removed, or with an empty disk.
    pub out: bool,
    /// The nodes that it forwards messages to. It needs their routes.
    pub targets: Vec<NodeId>,
    /// The nodes that are up but acknowledge none of its messages.
    pub unreached: Vec<NodeId>,
    /// Sent in the [`Suffix`].
    #[serde(skip)]
    pub participation: Participation,
    /// The operator has turned `rmqtt-cluster-raft` off on the node. Sent in the [`Suffix`].
    #[serde(skip)]
    pub lacks_plugin: bool,
}

/// Whether a node can take part in the routing raft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Participation {
    /// No node sends this. It keeps the positions of the other variants.
    Reserved,
    /// It takes part, or will.
    #[default]
    Attached,
    /// It has left its raft until its next start. See [`crate::raft_plugin::fallback`].
    Detached,
}

impl NodeState {
    pub fn new(node: NodeId, boot: u64) -> Self {
        Self {
            node,
            boot,
            phase: Phase::Outside,
            leader: 0,
            serves: false,
            out: false,
            targets: Vec::new(),
            unreached: Vec::new(),
            participation: Participation::Attached,
            lacks_plugin: false,
        }
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.participation == Participation::Detached
    }
}

/// A node's stage in joining the routing cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It looks for a cluster and holds no part of one.
    Waiting,
    /// It is about to lead or to join.
    Starting,
    /// It takes part.
    Running,
    /// It is about to end.
    Leaving,
    /// It is no member of the user directory yet, or has not caught up with it, or has detached. It holds no part of a cluster.
    Outside,
}

/// Sends a request to another node.
pub async fn call(peers: &dyn Peers, node: NodeId, ask: &Ask, timeout: Duration) -> anyhow::Result<Answer> {
    let lane = if matches!(ask, Ask::State(_) | Ask::Promise { .. } | Ask::Drained { .. }) {
        Lane::Vital
    } else {
        Lane::Common
    };
    Answer::decode(&peers.call(node, SERVICE, lane, ask.encode()?, timeout).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_has_the_bytes_of_version_2_8() {
        let attached = NodeState::new(2, 7);
        let without_plugin =
            NodeState { participation: Participation::Detached, lacks_plugin: true, ..attached.clone() };
        for (state, suffix) in [(attached, [1, 1, 0]), (without_plugin, [2, 1, 1])] {
            let bytes = [&[0, 2, 7, 4, 0, 0, 0, 0, 0][..], &suffix].concat();
            assert_eq!(Answer::State(state.clone()).encode().unwrap(), bytes);
            assert!(matches!(Answer::decode(&bytes), Ok(Answer::State(decoded)) if decoded == state));
        }
    }

    #[test]
    fn the_variants_keep_their_positions() {
        assert_eq!(Ask::Introduce { to: 3 }.encode().unwrap(), [0x7f, 2, 4, 3]);
        assert_eq!(Ask::Drained { node: 3, boot: 7 }.encode().unwrap(), [0x7f, 2, 5, 3, 7]);
        assert_eq!(Answer::Introduced.encode().unwrap(), [4]);
        assert_eq!(Answer::Noted.encode().unwrap(), [5]);
    }

    #[test]
    fn a_state_without_its_whole_suffix_is_that_of_an_older_version() {
        let error = Answer::decode(&[0, 2, 7, 4, 0, 0, 0, 0, 0, 1, 1]).unwrap_err();
        assert_eq!(error.to_string(), VERSION_MISMATCH);
    }
}
