//! The requests and responses of the internal service [`SERVICE`].

use std::time::Duration;

use anyhow::bail;
use ciqadamq_core::{Lane, NodeId, PeerError, Peers, ServiceError, SessionInfo, SessionQuery};
use serde::{Deserialize, Serialize};

/// The name of the service.
pub const SERVICE: &str = "routes";
/// Starts every request. Version 1 has no prefix, and rejects the first byte as an unknown request.
const VERSION: [u8; 2] = [0x7f, 2];
pub const VERSION_MISMATCH: &str = "one node runs an older version of the cluster protocol; upgrade all nodes";

/// A request. Add new variants at the end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Ask {
    /// Exchanges the caller's state for that of the called node.
    State(NodeState),
    /// Asks whether this boot of `candidate` may start the cluster.
    Promise { candidate: NodeId, boot: u64 },
    /// Lists the node's sessions.
    Sessions(SessionQuery),
    /// Ends a session if the node has it.
    End { client_id: String },
    /// See [`crate::raft_plugin::introduction`]. Since version 2.4.
    Introduce { to: NodeId },
    /// This boot of the caller has no clients any more, and relies on no list of filters. Since version 2.7.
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
pub enum Answer {
    State(NodeState),
    Promised(bool),
    Sessions(Vec<SessionInfo>),
    Ended(bool),
    Introduced,
    Noted,
}

impl Answer {
    pub fn encode(&self) -> postcard::Result<Vec<u8>> {
        match self {
            Self::State(state) => {
                postcard::to_stdvec(&(self, state.participation, state.authenticates_grpc, state.lacks_plugin))
            }
            _ => postcard::to_stdvec(self),
        }
    }

    fn decode(bytes: &[u8]) -> postcard::Result<Self> {
        let (mut answer, rest) = postcard::take_from_bytes(bytes)?;
        if let Self::State(state) = &mut answer
            && !rest.is_empty()
        {
            let (participation, rest) = postcard::take_from_bytes(rest)?;
            state.participation = participation;
            // A flag is one byte, and an older version sends fewer of them.
            let flag = |at: usize| rest.get(at) == Some(&1);
            (state.authenticates_grpc, state.lacks_plugin) = (flag(0), flag(1));
        }
        Ok(answer)
    }
}

/// The state that a node reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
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
    /// Follows the state in a response, where version 2.1 ignores it.
    #[serde(skip)]
    pub participation: Participation,
    /// The node makes and accepts rmqtt's gRPC calls on authenticated connections. Follows `participation` in a
    /// response, where version 2.2 ignores it.
    #[serde(skip)]
    pub authenticates_grpc: bool,
    /// The operator has turned `rmqtt-cluster-raft` off on the node. Follows `authenticates_grpc` in a response, where
    /// version 2.5 ignores it and sees a detached node.
    #[serde(skip)]
    pub lacks_plugin: bool,
}

/// Whether a node can take part in the routing raft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Participation {
    /// It does not say. Such a node cannot serve outside a working raft.
    #[default]
    OldVersion,
    /// It takes part, or will.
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
            authenticates_grpc: false,
            lacks_plugin: false,
        }
    }

    pub fn is_detached(&self) -> bool {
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
    match peers.call(node, SERVICE, lane, ask.encode()?, timeout).await {
        // Version 1 words its decoding errors this way.
        Err(PeerError::Refused(reason)) if reason.contains("service routes: ") => bail!(VERSION_MISMATCH),
        answer => Ok(Answer::decode(&answer?)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_that_of_version_2_1_with_a_suffix() {
        let state = NodeState { participation: Participation::Detached, ..NodeState::new(2, 7) };
        let released = [0, 2, 7, 4, 0, 0, 0, 0, 0];
        let bytes = Answer::State(state.clone()).encode().unwrap();
        assert!(bytes.starts_with(&released), "{bytes:?}");
        assert!(matches!(Answer::decode(&bytes), Ok(Answer::State(decoded)) if decoded == state));
        let old = NodeState { participation: Participation::OldVersion, ..state };
        assert!(matches!(Answer::decode(&released), Ok(Answer::State(decoded)) if decoded == old));
    }

    #[test]
    fn a_state_is_that_of_version_2_5_with_a_suffix() {
        let state = NodeState { authenticates_grpc: true, lacks_plugin: true, ..NodeState::new(2, 7) };
        let bytes = Answer::State(state.clone()).encode().unwrap();
        assert!(matches!(Answer::decode(&bytes), Ok(Answer::State(decoded)) if decoded == state));

        let released = [0, 2, 7, 4, 0, 0, 0, 0, 0, 1, 1];
        assert!(bytes.starts_with(&released), "{bytes:?}");
        let old = NodeState { lacks_plugin: false, ..state };
        assert!(matches!(Answer::decode(&released), Ok(Answer::State(decoded)) if decoded == old));
    }

    #[test]
    fn a_state_is_that_of_version_2_2_with_a_suffix() {
        let state = NodeState { authenticates_grpc: true, ..NodeState::new(2, 7) };
        let bytes = Answer::State(state.clone()).encode().unwrap();
        assert!(matches!(Answer::decode(&bytes), Ok(Answer::State(decoded)) if decoded == state));

        // Version 2.2 decodes a response in these two steps.
        let (_, rest) = postcard::take_from_bytes::<Answer>(&bytes).unwrap();
        assert_eq!(postcard::from_bytes(rest), Ok(Participation::Attached));

        let released = [0, 2, 7, 4, 0, 0, 0, 0, 0, 1];
        assert!(matches!(Answer::decode(&released), Ok(Answer::State(decoded)) if decoded == NodeState::new(2, 7)));
    }
}
