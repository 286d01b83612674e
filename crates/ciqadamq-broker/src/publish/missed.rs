//! Notices the QoS 1 and 2 messages that the backend misses, because its group has ended or reads another topic.

use std::sync::Arc;
use std::time::Instant;

use ciqadamq_core::filter_matches;
use ciqadamq_session_state::{Session, State};
use parking_lot::Mutex;
use rmqtt::types::{FromType, QoS};

use super::Publisher;
use crate::base::limits::Limit;
use crate::base::limits::discards::{NO_BACKEND, NO_SUBSCRIBER};
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::Severity;
use crate::base::message::Message;
use crate::delivery::routing::Routed;
use crate::replica::Replica;
use crate::replica::ended_groups::{EndedGroup, Readers, Verdict};

/// A search of all groups stays valid for this many times as long as it took, which limits its share of a core.
const SEARCH_REUSE_FACTOR: u32 = 100;

/// Whether the site has a durable declared group, and until when that result may be used.
#[derive(Default)]
pub(super) struct Declarations(Mutex<Option<(bool, Instant)>>);

impl Publisher {
    /// Reads the state only for a message on the filter of an ended group, or for a user's input that no group takes.
    pub(super) fn note_if_missed(&self, routed: &Routed) {
        let publish = &routed.message.publish;
        // A clean session on another node may be the backend's.
        if publish.qos == QoS::AtMostOnce || publish.target_clientid.is_some() || !routed.nodes.is_empty() {
            return;
        }
        let ended = self.replica.ended_groups.matching(&publish.topic);
        if !ended.is_empty() {
            self.note_if_groups_miss(&ended, routed);
        } else if !routed.has_groups && !publish.retain {
            // A Retained Message waits for its subscribers.
            self.note_if_input(routed);
        }
    }

    /// A group on the topics of devices has only watched them. Nothing tells the topic of a user without a session from
    /// one of the backend's own, so one message that reaches a device settles that for its first topic level.
    fn note_if_groups_miss(&self, groups: &[Arc<EndedGroup>], routed: &Routed) {
        if self.reaches_backend(routed) {
            return;
        }
        let discards = &self.env.metrics().discards;
        let topic = &routed.message.publish.topic;
        let readers = if self.is_for_backend(&routed.message) {
            Readers::Backend
        } else if routed.count > 0 || self.replica.log.settings().is_fanout(topic) {
            Readers::Devices
        } else {
            Readers::Unknown
        };
        for group in groups {
            match group.judge(topic, readers) {
                Verdict::Missed => return discards.note_backend_loss(&group.holder(), NO_BACKEND, 1),
                Verdict::ForDevices => {}
                Verdict::AllWereForDevices => discards.incidents.forget(Severity::Loss, &group.holder(), NO_BACKEND),
            }
        }
    }

    /// Whether a message is on an input topic, or comes from an untrusted client and has no fan-out prefix.
    fn is_for_backend(&self, Message { from, publish, .. }: &Message) -> bool {
        let is_untrusted = |state: &State| state.session(&from.client_id).is_some_and(|sender| !sender.is_trusted());
        self.input_holder(&publish.topic).is_some()
            || self.replica.read(is_untrusted) && !self.replica.log.settings().is_fanout(&publish.topic)
    }

    /// A site without declared groups has not asked for its users' messages to be kept.
    fn note_if_input(&self, routed: &Routed) {
        let Message { from, publish, .. } = &*routed.message;
        // A device's `+/{userid}/#` matches no topic of one level.
        let is_served = routed.count > 0 && !publish.topic.contains('/');
        if is_served || matches!(from.typ(), FromType::LastWill) || !self.shortcuts.has_no_forwarder {
            return;
        }
        let Some(holder) = self.input_holder(&publish.topic) else { return };
        if !self.declarations.exist(&self.replica) || self.reaches_backend(routed) {
            return;
        }
        if routed.count > 0 && !self.is_below_topic_of_backend(&publish.topic) {
            return;
        }
        let details = Limit { known_name: publish.topic.to_string(), ..Limit::default() };
        self.env.metrics().discards.note_described_loss(&holder, NO_SUBSCRIBER, 1, details);
    }

    /// If the backend reads `chatsync`, then `chatsync/ann` is meant for it, even if Ann's own `+/ann/#` matches that.
    fn is_below_topic_of_backend(&self, topic: &str) -> bool {
        self.replica.read(|state| topic.match_indices('/').any(|(end, _)| state.reaches_backend(&topic[..end], "")))
    }

    /// `None` unless the topic is one of `acl.publish_topics`.
    fn input_holder(&self, topic: &str) -> Option<Holder> {
        let settings = self.env.settings();
        settings.inputs().iter().find(|filter| filter_matches(filter, topic)).map(|filter| Holder::topic(filter))
    }

    fn reaches_backend(&self, routed: &Routed) -> bool {
        let Message { from, publish, .. } = &*routed.message;
        let reaches_backend = |state: &State| {
            let mut local = routed.local.iter().filter_map(|(mailbox, _)| state.session(&mailbox.id.client_id));
            state.reaches_backend(&publish.topic, &from.client_id) || local.any(Session::is_trusted)
        };
        routed.count > 0 && self.replica.read(reaches_backend)
    }
}

impl Declarations {
    fn exist(&self, replica: &Replica) -> bool {
        let known = *self.0.lock();
        if let Some((exist, _)) = known.filter(|(_, valid_until)| Instant::now() < *valid_until) {
            return exist;
        }
        let (exist, search_time) = replica.read(|state| {
            let began = Instant::now();
            let mut declarations = state.groups().filter_map(|group| group.declaration);
            (declarations.any(|declaration| declaration.is_durable && !declaration.is_closed), began.elapsed())
        });
        *self.0.lock() = Some((exist, Instant::now() + search_time * SEARCH_REUSE_FACTOR));
        exist
    }
}
