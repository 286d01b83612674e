//! Direct messages between nodes. A frame is a [`Header`] followed by the encoded message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_codec::encode_message;
use ciqadamq_core::{Forwarding, FrameHandler};
use ciqadamq_session_state::NodeId;
use rmqtt::shared::Shared;
use rmqtt::types::{MsgID, Reason, Retain};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::broker::Broker;
use crate::content;
use crate::message::Message;
use crate::replica::Failure;
use crate::routing::{Routed, Target};

pub(crate) struct Cluster {
    pub(crate) forwarding: Arc<dyn Forwarding>,
    /// rmqtt-cluster-raft's session table. It holds no sessions, and serves the official plugins' calls between nodes.
    pub(crate) engine_table: Box<dyn Shared>,
}

#[derive(Serialize, Deserialize)]
enum Header {
    Deliver {
        /// The log index that the receiver must have applied first.
        barrier: u64,
        msg_id: Option<MsgID>,
        to_subscribers: bool,
        targets: Vec<Target>,
    },
    /// For a plugin that keeps Retained Messages on each node.
    Retain { msg_id: Option<MsgID>, expiry: Option<Duration> },
}

impl Broker {
    pub(crate) async fn send_to_nodes(&self, Routed { message, msg_id, nodes, targets, .. }: Routed, barrier: u64) {
        let mut by_node: BTreeMap<NodeId, Vec<Target>> = nodes.iter().map(|node| (*node, Vec::new())).collect();
        for target in targets {
            by_node.entry(target.connection.0.node).or_default().push(target);
        }
        let header = |(node, targets)| {
            (node, Header::Deliver { barrier, msg_id, to_subscribers: nodes.contains(&node), targets })
        };
        self.send_frames(&message, by_node.into_iter().map(header).collect()).await;
    }

    pub(crate) async fn send_retained(&self, retained: &Retain, expiry: Option<Duration>) {
        let nodes = self.cluster.get().map(|cluster| cluster.forwarding.live_nodes()).unwrap_or_default();
        let headers =
            nodes.into_iter().map(|node| (node, Header::Retain { msg_id: retained.msg_id, expiry })).collect();
        self.send_frames(&Message::new(retained.from.clone(), retained.publish.clone()), headers).await;
    }

    async fn send_frames(&self, Message { from, publish, .. }: &Message, headers: Vec<(NodeId, Header)>) {
        let Some(cluster) = self.cluster.get() else { return };
        let content = encode_message(from, publish);
        for (node, header) in headers {
            let frame = content.as_ref().ok().and_then(|content| {
                let mut frame = postcard::to_extend(&header, Vec::with_capacity(content.len() + 16)).ok()?;
                frame.extend_from_slice(content);
                Some(frame)
            });
            if let Some(frame) = frame
                && cluster.forwarding.send(node, frame).await
            {
                continue;
            }
            let reason = Reason::from_static("the subscriber's node does not take messages");
            self.scx.extends.hook_mgr().message_dropped(None, from.clone(), publish.clone(), reason).await;
        }
    }
}

#[async_trait]
impl FrameHandler for Broker {
    async fn handle(&self, frame: &[u8]) {
        let decoded = postcard::take_from_bytes(frame)
            .ok()
            .and_then(|(header, rest)| Some((header, Arc::new(content::decode(rest)?))));
        match decoded {
            Some((Header::Deliver { barrier, msg_id, to_subscribers, targets }, message)) => {
                self.replica.reach(barrier).await;
                if to_subscribers {
                    let subscribers = self.local_subscribers(&message).await;
                    if let Some(msg_id) = msg_id {
                        let names =
                            subscribers.iter().map(|(mailbox, _)| (mailbox.id.client_id.clone(), None)).collect();
                        self.mark_forwarded(message.from.node_id, msg_id, names).await;
                    }
                    self.enqueue(subscribers).await;
                }
                if !targets.is_empty() {
                    Box::pin(self.deliver_to(&message, targets)).await;
                }
            }
            Some((Header::Retain { msg_id, expiry }, message)) => {
                let retained = Retain { msg_id, from: message.from.clone(), publish: message.publish.clone() };
                if let Err(error) = self.scx.extends.retain().await.set(&message.publish.topic, retained, expiry).await
                {
                    self.report_unstored(&message, &Failure::other(error));
                }
            }
            None => {
                if let Some(suppressed) = self.log.spend() {
                    warn!(suppressed, "malformed message from another node; run one version on all nodes");
                }
            }
        }
    }
}
