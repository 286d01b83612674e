//! Direct messages between nodes. A frame is a [`Header`] followed by the encoded message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_codec::encode_message;
use ciqadamq_core::Confirmation;
use ciqadamq_session_state::{NodeId, SessionIdentity};
use rmqtt::retain::RetainSyncMode;
use rmqtt::types::{MsgID, Reason, Retain};
use serde::{Deserialize, Serialize};

use crate::base::env::Env;
use crate::base::message::Message;
use crate::delivery::cluster::Cluster;
use crate::delivery::routing::{ListedCopy, Routed, Target};
use crate::replica::content;

#[derive(Serialize, Deserialize)]
pub(crate) enum Header {
    Deliver {
        /// The log index that the receiver must have applied first.
        barrier: u64,
        msg_id: Option<MsgID>,
        to_subscribers: bool,
        targets: Vec<Target>,
    },
    /// For a plugin that keeps Retained Messages on each node.
    Retain { msg_id: Option<MsgID>, expiry: Option<Duration> },
    /// From cluster version 2 on: the identities of the targets in the `Deliver` header that follows.
    Identities(Vec<SessionIdentity>),
    /// From cluster version 6 on: a message with a list of userids, for the clean subscribers of these users' topics.
    DeliverToUsers { barrier: u64, copies: Vec<ListedCopy> },
    /// From cluster version 9 on: an online-only message, with or without a list of userids.
    DeliverOnline { barrier: u64, recipients: OnlineRecipients },
}

/// The recipients of an online-only message on one node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct OnlineRecipients {
    /// Whether the clean subscribers of its own topic get it.
    pub(crate) to_subscribers: bool,
    /// The users whose topics may have clean subscribers.
    pub(crate) copies: Vec<ListedCopy>,
    pub(crate) targets: Vec<OnlineTarget>,
}

/// A [`Target`], with the fields that its own encoding leaves out.
#[derive(Serialize, Deserialize)]
pub(crate) struct OnlineTarget {
    identity: Option<SessionIdentity>,
    userid: Option<Box<str>>,
    target: Target,
}

impl From<Target> for OnlineTarget {
    fn from(mut target: Target) -> Self {
        Self { identity: target.identity, userid: target.userid.take(), target }
    }
}

impl From<OnlineTarget> for Target {
    fn from(OnlineTarget { identity, userid, target }: OnlineTarget) -> Self {
        Self { identity, userid, ..target }
    }
}

impl Header {
    /// Appends the header to a frame.
    fn encode(&self, mut frame: Vec<u8>) -> Option<Vec<u8>> {
        if let Self::Deliver { targets, .. } = self
            && let Some(identities) = targets.iter().map(|target| target.identity).collect::<Option<Vec<_>>>()
            && !identities.is_empty()
        {
            frame = postcard::to_extend(&Self::Identities(identities), frame).ok()?;
        }
        postcard::to_extend(self, frame).ok()
    }

    /// Reads the header of a frame, and returns it with the rest of the frame.
    fn decode(frame: &[u8]) -> Option<(Self, &[u8])> {
        let (first, rest) = postcard::take_from_bytes(frame).ok()?;
        let Self::Identities(identities) = first else { return Some((first, rest)) };
        let (mut header, rest) = postcard::take_from_bytes(rest).ok()?;
        match &mut header {
            Self::Deliver { targets, .. } if targets.len() == identities.len() => {
                targets.iter_mut().zip(identities).for_each(|(target, identity)| target.identity = Some(identity));
            }
            _ => return None,
        }
        Some((header, rest))
    }
}

/// Sends frames to the other nodes.
pub(crate) struct Remote {
    env: Arc<Env>,
    cluster: Arc<Cluster>,
}

impl Remote {
    pub(crate) fn new(env: Arc<Env>, cluster: Arc<Cluster>) -> Self {
        Self { env, cluster }
    }

    /// `confirmations` is given if the publisher's acknowledgement waits for the nodes.
    pub(crate) async fn send_to_nodes(
        &self,
        routed: Routed,
        barrier: u64,
        confirmations: Option<&mut Vec<Confirmation>>,
    ) {
        if routed.message.purpose.is_online_only {
            return self.send_online_only(routed, barrier, confirmations).await;
        }
        let Routed { message, msg_id, nodes, targets, listed, .. } = routed;
        if let Some(listed) = listed {
            let header = |(node, copies)| (node, Header::DeliverToUsers { barrier, copies });
            return self.send_frames(&message, listed.by_node.into_iter().map(header).collect(), confirmations).await;
        }
        let mut by_node: BTreeMap<NodeId, Vec<Target>> = nodes.iter().map(|node| (*node, Vec::new())).collect();
        for target in targets {
            by_node.entry(target.connection.0.node).or_default().push(target);
        }
        let header = |(node, targets)| {
            (node, Header::Deliver { barrier, msg_id, to_subscribers: nodes.contains(&node), targets })
        };
        self.send_frames(&message, by_node.into_iter().map(header).collect(), confirmations).await;
    }

    /// Sends one frame to each node, however many users of a list are connected there.
    async fn send_online_only(&self, routed: Routed, barrier: u64, confirmations: Option<&mut Vec<Confirmation>>) {
        let Routed { message, nodes, targets, listed, .. } = routed;
        let mut by_node = BTreeMap::<NodeId, OnlineRecipients>::new();
        match listed {
            Some(listed) => {
                for (node, copies) in listed.by_node {
                    by_node.entry(node).or_default().copies = copies;
                }
            }
            None => nodes.into_iter().for_each(|node| by_node.entry(node).or_default().to_subscribers = true),
        }
        for target in targets {
            by_node.entry(target.connection.0.node).or_default().targets.push(target.into());
        }
        let header = |(node, recipients)| (node, Header::DeliverOnline { barrier, recipients });
        self.send_frames(&message, by_node.into_iter().map(header).collect(), confirmations).await;
    }

    /// Tells the other nodes about a message that a plugin has retained here.
    pub(crate) async fn broadcast_retained(&self, retained: &Retain, expiry: Option<Duration>) -> rmqtt::Result<()> {
        let (mode, needs_sync) = {
            let store = self.env.scx().extends.retain().await;
            (store.retain_sync_mode(), store.need_sync())
        };
        match mode {
            // All nodes share this store, so they already have the message. The log's retained store is of this kind.
            RetainSyncMode::Full if !needs_sync => {}
            RetainSyncMode::Full => self.send_retained(retained, expiry).await,
            RetainSyncMode::TopicOnly => {
                self.cluster.engine_table().retain_set_broadcast(&retained.publish.topic, retained, expiry).await?
            }
        }
        Ok(())
    }

    async fn send_retained(&self, retained: &Retain, expiry: Option<Duration>) {
        let nodes = self.cluster.live_nodes();
        let headers =
            nodes.into_iter().map(|node| (node, Header::Retain { msg_id: retained.msg_id, expiry })).collect();
        self.send_frames(&Message::new(retained.from.clone(), retained.publish.clone()), headers, None).await;
    }

    async fn send_frames(
        &self,
        Message { from, publish, .. }: &Message,
        headers: Vec<(NodeId, Header)>,
        mut confirmations: Option<&mut Vec<Confirmation>>,
    ) {
        let Some(forwarding) = self.cluster.forwarding() else { return };
        let content = encode_message(from, publish);
        for (node, header) in headers {
            let frame = content.as_ref().ok().and_then(|content| {
                let mut frame = header.encode(Vec::with_capacity(content.len() + 16))?;
                frame.extend_from_slice(content);
                Some(frame)
            });
            let is_queued = match (frame, confirmations.as_deref_mut()) {
                (Some(frame), Some(confirmations)) => forwarding.send_confirmed(node, frame, confirmations).await,
                (Some(frame), None) => forwarding.send(node, frame).await,
                (None, _) => false,
            };
            if is_queued {
                continue;
            }
            let reason = Reason::from_static("the subscriber's node does not take messages");
            self.env.scx().extends.hook_mgr().message_dropped(None, from.clone(), publish.clone(), reason).await;
        }
    }
}

/// `None` if the frame is malformed.
pub(crate) fn decode_frame(frame: &[u8]) -> Option<(Header, Arc<Message>)> {
    let (header, rest) = Header::decode(frame)?;
    let mut message = content::decode(rest)?;
    message.purpose.is_online_only = matches!(header, Header::DeliverOnline { .. });
    Some((header, Arc::new(message)))
}
