//! Typed, versioned calls between the members of a group.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Lane, NodeId, PeerError, Peers};
use openraft::error::{NetworkError, RPCError, Unreachable};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::encoding::{decode, encode};
use crate::{Incarnation, Member};

/// The calls of one group.
pub trait Request: Serialize {
    /// The responses.
    type Reply: DeserializeOwned;
    /// The name of the service that responds.
    const SERVICE: &str;
    /// The protocol version. A node refuses any other.
    const VERSION: u8;

    /// The lane that this call uses.
    fn lane(&self) -> Lane;
}

/// A call with its sender and recipient.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope<R> {
    /// The sender.
    pub from: (NodeId, Incarnation),
    /// `None` addresses any store at the node's address.
    pub to: Option<(NodeId, Incarnation)>,
    /// The request.
    pub call: R,
}

/// Sends one member's calls.
#[derive(Clone)]
pub struct Transport {
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The sender.
    pub me: (NodeId, Incarnation),
}

impl Transport {
    /// Calls a node. It refuses the call if an incarnation is given and is not its own.
    pub async fn call<R: Request>(
        &self,
        node: NodeId,
        incarnation: Option<Incarnation>,
        call: R,
        timeout: Duration,
    ) -> Result<R::Reply, PeerError> {
        let lane = call.lane();
        let body = self.envelope(incarnation.map(|incarnation| (node, incarnation)), call)?;
        reply::<R>(&self.peers.call(node, R::SERVICE, lane, body, timeout).await?)
    }

    /// Calls the node at a URL.
    pub async fn call_at<R: Request>(&self, url: &str, call: R, timeout: Duration) -> Result<R::Reply, PeerError> {
        let body = self.envelope(None, call)?;
        reply::<R>(&self.peers.call_at(url, R::SERVICE, body, timeout).await?)
    }

    /// Records a member's address, in case it is not configured.
    pub fn learn(&self, node: NodeId, member: &Member) {
        if !member.url.is_empty() {
            self.peers.learn(node, &member.url);
        }
    }

    /// Encodes a call for a [`ciqadamq_core::CallStream`].
    pub fn envelope<R: Request>(&self, to: Option<(NodeId, Incarnation)>, call: R) -> Result<Vec<u8>, PeerError> {
        encode(R::VERSION, &Envelope { from: self.me, to, call }).map_err(|error| PeerError::Refused(error.to_string()))
    }
}

/// Converts an error for openraft, which retries at once after a timeout and backs off after any other failure.
pub fn rpc_error<E: std::error::Error>(error: PeerError) -> RPCError<NodeId, Member, E> {
    match error {
        PeerError::NoAnswer(_) => RPCError::Network(NetworkError::new(&error)),
        error => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

/// Decodes the response to a call.
pub fn reply<R: Request>(bytes: &[u8]) -> Result<R::Reply, PeerError> {
    decode(R::VERSION, bytes).map_err(|e| PeerError::Refused(format!("its response {e}")))
}
