//! A published message, and its delivery to one session.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ciqadamq_core::{
    Purpose, TopicNameFault, USER_PROPERTIES_MAX, has_malformed_properties, topic_name_fault, topic_of_user,
};
use ciqadamq_protocol::{Violation, code, has_control_characters};
use ciqadamq_session_log::Bookmark;
use ciqadamq_session_state::{LossReason, Millis};
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS, Reason, Subscribe};
use rmqtt::utils::timestamp_millis;

use crate::base::directives::Directives;

/// Approximate memory of a queued message, apart from its content.
pub(crate) const MESSAGE_OVERHEAD: usize = 384;
/// Approximate memory of a User Property, apart from its name and value.
const PROPERTY_OVERHEAD: usize = 64;
/// The most levels in a topic or filter. rmqtt walks topics recursively, so this limit applies even without an ACL.
const LEVELS_MAX: usize = 1000;

/// A published message. All its recipients share one copy.
pub(crate) struct Message {
    pub(crate) from: From,
    pub(crate) publish: Publish,
    /// Set if the payload is left out, and stays in the log until a hook needs it.
    pub(crate) bookmark: Option<Arc<Bookmark>>,
    /// Only the publisher's node has it.
    pub(crate) idempotency_key: Option<Box<str>>,
    /// Other nodes learn only `is_online_only`, from the header of their frame.
    pub(crate) purpose: Purpose,
    charge: OnceLock<Charge>,
    /// For a user's copy in a queue: the message with the list, whose references count the copies that share its payload.
    original: Option<Arc<Self>>,
}

/// A message's share of the backlog's budget. It is returned when the last queue drops the message.
struct Charge {
    bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Message {
    pub(crate) fn new(from: From, publish: Publish) -> Self {
        Self {
            from,
            publish,
            bookmark: None,
            idempotency_key: None,
            purpose: Purpose::default(),
            charge: OnceLock::new(),
            original: None,
        }
    }

    /// An empty message, for a hook that needs a message whose content is gone.
    pub(crate) fn placeholder() -> Self {
        let packet = CodecPublish {
            dup: false,
            retain: false,
            qos: QoS::AtMostOnce,
            topic: Default::default(),
            packet_id: None,
            payload: Default::default(),
            properties: None,
        };
        Self::new(From::from_system(Id::from(0, Default::default())), packet.into())
    }

    /// Copies a message with a list of userids, as if it had been published to this user's topic. The copy shares the
    /// payload.
    pub(crate) fn for_user(&self, userid: &str) -> Self {
        let mut publish = self.publish.clone();
        if let Some(topic) = topic_of_user(&publish.topic, userid) {
            publish.topic = topic.into();
        }
        Self { purpose: self.purpose, ..Self::new(self.from.clone(), publish) }
    }

    /// Like [`Self::for_user`], for a copy that may wait in a queue of direct messages.
    pub(crate) fn share_with(self: &Arc<Self>, userid: &str) -> Arc<Self> {
        Arc::new(Self { original: Some(self.clone()), ..self.for_user(userid) })
    }

    /// The same for a user's topic, or the message itself if it has that topic.
    pub(crate) fn share_on(self: &Arc<Self>, topic: &str) -> Arc<Self> {
        if *self.publish.topic == *topic {
            return self.clone();
        }
        let mut publish = self.publish.clone();
        publish.topic = topic.into();
        Arc::new(Self { original: Some(self.clone()), ..Self::new(self.from.clone(), publish) })
    }

    pub(crate) fn with_directives(self, Directives { key, mut purpose }: Directives) -> Self {
        // A hook may have raised the QoS or set RETAIN since the purpose was checked. Such a message must be stored.
        purpose.is_online_only &= self.publish.qos == QoS::AtMostOnce && !self.publish.retain;
        Self { idempotency_key: key, purpose, ..self }
    }

    /// The part of the payload that the other users' copies account for.
    pub(crate) fn bytes_of_other_copies(&self) -> usize {
        let bytes = self.publish.payload.len();
        self.original.as_ref().map_or(0, |original| bytes - bytes / Arc::strong_count(original))
    }

    /// The Message Expiry Interval that the publisher set, in seconds.
    pub(crate) fn expiry_interval(&self) -> Option<NonZeroU32> {
        self.publish.properties.as_ref()?.message_expiry_interval
    }

    /// How long the message may wait in a queue. A zero `expiry_max` means no limit.
    pub(crate) fn lifetime(&self, expiry_max: Duration) -> Duration {
        let own = Duration::from_secs(self.expiry_interval().map_or(u32::MAX, NonZeroU32::get).into());
        if expiry_max.is_zero() { own } else { own.min(expiry_max) }
    }

    pub(crate) fn expires_at(&self, expiry_max: Duration) -> Millis {
        let created = self.publish.create_time.unwrap_or_else(timestamp_millis);
        created.saturating_add(self.lifetime(expiry_max).as_millis() as Millis)
    }

    /// A delivery at the publisher's QoS.
    pub(crate) fn delivery(self: &Arc<Self>, expiry_max: Duration) -> Delivery {
        Delivery {
            message: self.clone(),
            size: self.size().try_into().unwrap_or(u32::MAX),
            expires_at: self.expires_at(expiry_max),
            qos: self.publish.qos,
            retain: false,
            subscription_ids: None,
            follows: 0,
            is_shared: false,
        }
    }

    /// A delivery of an earlier message to a new subscription.
    pub(crate) fn replay_to(self, subscription: &Subscribe, expiry_max: Duration) -> Delivery {
        Delivery {
            qos: self.publish.qos.less_value(subscription.opts.qos()),
            retain: self.publish.retain,
            subscription_ids: subscription.opts.subscription_identifier().map(|id| [id.get()].into()),
            ..Arc::new(self).delivery(expiry_max)
        }
    }

    /// Adds the message's size to `used` until the message is dropped. Later calls have no effect.
    pub(crate) fn charge_to(&self, used: &Arc<AtomicUsize>) {
        self.charge.get_or_init(|| {
            used.fetch_add(self.size(), Ordering::Relaxed);
            Charge { bytes: self.size(), used: used.clone() }
        });
    }

    pub(crate) fn size(&self) -> usize {
        MESSAGE_OVERHEAD + size_of_publish(&self.publish)
    }
}

/// The memory of the parts of a PUBLISH that its sender can make large.
#[inline]
pub(crate) fn size_of_publish(packet: &CodecPublish) -> usize {
    let properties = packet.properties.as_ref().map_or(0, |properties| {
        let pairs = properties.user_properties.iter();
        pairs.map(|(name, value)| PROPERTY_OVERHEAD + name.len() + value.len()).sum::<usize>()
            + properties.correlation_data.as_ref().map_or(0, |data| data.len())
            + properties.content_type.as_ref().map_or(0, |text| text.len())
            + properties.response_topic.as_ref().map_or(0, |topic| topic.len())
    });
    packet.topic.len() + packet.payload.len() + properties
}

/// A message on its way to one session.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) message: Arc<Message>,
    /// Bytes that count against the queue's limit.
    pub(crate) size: u32,
    pub(crate) expires_at: Millis,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    pub(crate) subscription_ids: Option<Box<[u32]>>,
    /// The log's last id when this delivery was queued. The session's messages in the log up to that id are sent first.
    pub(crate) follows: u64,
    /// Whether the log assigned the message from a shared group.
    pub(crate) is_shared: bool,
}

impl Delivery {
    /// How much longer the delivery may wait than this node's default allows. That is above 0 for a message that is
    /// retained or was stored under other settings.
    pub(crate) fn extension(&self, expiry_max: Duration) -> Millis {
        /// The longest extension. It is half the range of a Message Expiry Interval, so that the default can be added.
        const LONGEST: Millis = i32::MAX as Millis * 1000;
        match (self.message.expiry_interval(), self.message.publish.create_time) {
            (None, Some(_)) => self.expires_at.saturating_sub(self.message.expires_at(expiry_max)).clamp(0, LONGEST),
            _ => 0,
        }
    }

    /// Returns a copy of a Retained Message, and the time that it has left. If the copy has a Message Expiry Interval,
    /// that interval is set to the time left.
    pub(crate) fn to_retained(&self, now: Millis) -> (From, Publish, Option<Duration>) {
        let (from, mut publish) = self.to_publish(None);
        let left = (self.expires_at < Millis::MAX).then(|| Duration::from_millis((self.expires_at - now) as u64));
        let interval = publish.properties.as_mut().and_then(|properties| properties.message_expiry_interval.as_mut());
        if let Some((interval, left)) = interval.zip(left) {
            *interval = NonZeroU32::new(seconds(left)).unwrap_or(NonZeroU32::MIN);
        }
        (from, publish, left)
    }

    /// A copy that has a bookmark in place of its payload.
    pub(crate) fn without_payload(&self, bookmark: Option<Arc<Bookmark>>) -> Self {
        let mut message = Message { bookmark, ..Message::new(self.message.from.clone(), self.message.publish.clone()) };
        message.publish.payload = Bytes::new();
        Self { size: message.size().try_into().unwrap_or(u32::MAX), message: Arc::new(message), ..self.clone() }
    }

    /// The recipient's copy, as hooks expect it.
    pub(crate) fn to_publish(&self, packet_id: Option<NonZeroU16>) -> (From, Publish) {
        let (from, mut publish) = (self.message.from.clone(), self.message.publish.clone());
        (publish.qos, publish.retain, publish.dup, publish.packet_id) = (self.qos, self.retain, false, packet_id);
        if let Some(ids) = &self.subscription_ids {
            let ids = ids.iter().copied().filter_map(NonZeroU32::new).collect();
            publish.properties.get_or_insert_default().subscription_ids = ids;
        }
        (from, publish)
    }
}

/// Why a delivery is dropped. rmqtt's `Reason` has only a text for a message that is too large.
#[derive(Clone)]
pub(crate) enum DropCause {
    /// The message exceeds its recipient's Maximum Packet Size.
    TooLarge,
    /// The recipient has lost the right to read the message.
    Forbidden,
    Other(Reason),
}

impl DropCause {
    /// The reason that hooks get.
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::TooLarge => Reason::from_static("over the client's Maximum Packet Size"),
            Self::Forbidden => Reason::from_static("the user may no longer read the topic"),
            Self::Other(reason) => reason.clone(),
        }
    }

    /// The reason that `$events/dropped` gives. `None` if this cause creates no event.
    pub(crate) fn loss(&self) -> Option<LossReason> {
        match self {
            Self::TooLarge => Some(LossReason::TooLarge),
            Self::Other(Reason::MessageQueueFull) => Some(LossReason::QueueFull),
            Self::Other(Reason::MessageExpiration) => Some(LossReason::Expired),
            Self::Forbidden | Self::Other(_) => None,
        }
    }
}

/// Returns the same bytes, without a copy. They keep `guard` alive until their last clone is dropped.
pub(crate) fn tie(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Tied<T> {
        bytes: Bytes,
        _guard: T,
    }

    impl<T> AsRef<[u8]> for Tied<T> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    Bytes::from_owner(Tied { bytes, _guard: guard })
}

/// Whether a message holds what makes a PUBLISH a Malformed Packet. Hooks may have rewritten it since it was decoded.
pub(crate) fn is_malformed(publish: &Publish) -> bool {
    if topic_name_fault(&publish.topic) == Some(TopicNameFault::Nul) {
        return true;
    }
    let Some(properties) = &publish.properties else { return false };
    let pairs = properties.user_properties.iter().flat_map(|(name, value)| [&**name, &**value]);
    let texts = pairs.chain(properties.content_type.as_deref());
    !properties.subscription_ids.is_empty() || has_malformed_properties(texts, properties.response_topic.as_deref())
}

/// Checks a client's message or Will for the faults that are refused regardless of the ACL.
pub(crate) fn validate(publish: &Publish, allow_control_characters: bool) -> Result<(), Violation> {
    let violation = |code: u8, reason: &'static str| Err(Violation { code, reason });
    if topic_name_fault(&publish.topic).is_some() || is_too_deep(&publish.topic) {
        return violation(code::TOPIC_NAME_INVALID, "invalid Topic Name");
    }
    if let Some(properties) = &publish.properties {
        if properties.user_properties.len() > USER_PROPERTIES_MAX {
            return violation(code::QUOTA_EXCEEDED, "too many User Properties");
        }
        if properties.is_utf8_payload && std::str::from_utf8(&publish.payload).is_err() {
            return violation(code::PAYLOAD_FORMAT_INVALID, "the payload is marked as UTF-8 and is not");
        }
        if properties.response_topic.as_deref().and_then(topic_name_fault).is_some() {
            return violation(code::MALFORMED_PACKET, "invalid Response Topic");
        }
    }
    if !allow_control_characters && has_control_characters(publish) {
        return violation(code::MALFORMED_PACKET, "control character in a string; see mqtt.allow_control_characters");
    }
    Ok(())
}

/// Whether a message deletes a Retained Message. That frees memory, so the memory alarm lets such a message pass.
pub(crate) fn clears_retained(publish: &CodecPublish) -> bool {
    publish.retain && publish.payload.is_empty()
}

pub(crate) fn is_too_deep(topic: &str) -> bool {
    topic.len() >= LEVELS_MAX && topic.split('/').count() > LEVELS_MAX
}

/// Converts an interval to the seconds that the log stores. `u32::MAX` means forever.
pub(crate) fn seconds(interval: Duration) -> u32 {
    interval.as_secs().try_into().unwrap_or(u32::MAX)
}
