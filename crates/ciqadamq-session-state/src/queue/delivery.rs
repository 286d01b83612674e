//! A message in one queue.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::amqp::{Marks, Trail};
use crate::{MessageEvent, Millis, PayloadId, QoS, Recipient, ShareId};

/// A message on its way to one session or group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The content.
    pub payload: PayloadId,
    /// Bytes that count against the limits.
    pub size: u32,
    /// When it expires.
    pub expires_at: Millis,
    /// The QoS to send it with.
    pub qos: QoS,
    /// The RETAIN flag to send it with.
    pub retain: bool,
    /// Its topic has a fan-out prefix. Set from version 4 on.
    pub(crate) is_fanout: bool,
    pub(crate) extra: Option<Box<Extra>>,
}

/// The fields that most deliveries do not need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Extra {
    ids: Box<[u32]>,
    source: Option<Source>,
    affinity: Option<u32>,
    event: Option<Arc<MessageEvent>>,
    trail: Option<Arc<Trail>>,
}

/// The group that a message came from, and the message's flags there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) share: ShareId,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
}

/// A full queue drops the messages of the lowest class first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    AtMostOnce,
    Fanout,
    Private,
}

impl Delivery {
    /// The Subscription Identifiers.
    pub fn subscription_ids(&self) -> &[u32] {
        self.extra.as_deref().map_or(&[], |extra| &extra.ids)
    }

    /// For a message of a named queue: how often a client may have had it before.
    ///
    /// Such a message has no Subscription Identifiers, so the number is stored in their place.
    pub fn deliveries(&self) -> u32 {
        self.subscription_ids().first().copied().unwrap_or(0)
    }

    /// If this is set, the recipient gets the event and not the content, which is the message that the event is about.
    pub fn event(&self) -> Option<&MessageEvent> {
        self.extra.as_ref()?.event.as_deref()
    }

    /// Whether it came from a group or a named queue.
    pub fn is_shared(&self) -> bool {
        self.source().is_some()
    }

    /// The first cluster version that can encode it.
    pub fn version(&self) -> u16 {
        match self.marks() {
            Some(_) => 5,
            None if self.needs_long_encoding() => 4,
            None => 1,
        }
    }

    /// `None` if they are empty.
    fn marks(&self) -> Option<&Marks> {
        self.trail().map(|trail| &trail.marks).filter(|marks| **marks != Marks::default())
    }

    fn needs_long_encoding(&self) -> bool {
        let is_new = |extra: &Extra| extra.affinity.is_some() || extra.event.is_some() || extra.trail.is_some();
        self.is_fanout || self.extra.as_deref().is_some_and(is_new)
    }

    pub(crate) fn class(&self) -> Class {
        match self.qos {
            QoS::AtMostOnce => Class::AtMostOnce,
            _ if self.is_fanout => Class::Fanout,
            _ => Class::Private,
        }
    }

    pub(crate) fn source(&self) -> Option<Source> {
        self.extra.as_ref()?.source
    }

    /// A group gives the messages with one key to one member.
    pub(crate) fn affinity(&self) -> Option<u32> {
        self.extra.as_ref()?.affinity
    }

    pub(crate) fn with_affinity(mut self, key: u32) -> Self {
        self.extra.get_or_insert_default().affinity = Some(key);
        self
    }

    pub(crate) fn trail(&self) -> Option<&Trail> {
        self.extra.as_ref()?.trail.as_deref()
    }

    pub(crate) fn with_trail(mut self, trail: Option<Arc<Trail>>) -> Self {
        if trail.is_some() {
            self.extra.get_or_insert_default().trail = trail;
        }
        self
    }

    /// An event about this message.
    pub(crate) fn to_event(&self, event: MessageEvent) -> Self {
        let extra = Some(Box::new(Extra { event: Some(Arc::new(event)), ..Extra::default() }));
        Self { qos: QoS::AtLeastOnce, retain: false, is_fanout: false, extra, ..*self }
    }

    /// A message as it waits in a named queue.
    pub(crate) fn with_deliveries(&self, count: u32) -> Self {
        self.with(self.qos, false, (count > 0).then_some(count).as_slice())
    }

    /// A consumer's copy of a named queue's message. It can return to the queue.
    pub(crate) fn for_consumer(mut self, share: ShareId) -> Self {
        self.extra.get_or_insert_default().source = Some(Source { share, qos: self.qos, retain: self.retain });
        self
    }

    /// The same message with other flags, and without its source.
    pub(crate) fn with(&self, qos: QoS, retain: bool, ids: &[u32]) -> Self {
        let event = self.extra.as_ref().and_then(|extra| extra.event.clone());
        let trail = self.extra.as_ref().and_then(|extra| extra.trail.clone());
        Self { qos, retain, extra: Extra::boxed(ids.into(), None, self.affinity(), event), ..*self }.with_trail(trail)
    }

    /// A member's copy of a group's message. It can return to the group.
    pub(crate) fn copy_for_member(&self, share: ShareId, to: &Recipient) -> Self {
        let mut copy = self.copy_for(to);
        copy.extra.get_or_insert_default().source = Some(Source { share, qos: self.qos, retain: self.retain });
        copy
    }

    pub(crate) fn copy_for(&self, to: &Recipient) -> Self {
        self.with(self.qos.min(to.qos), self.retain && to.retain_as_published, &to.subscription_ids)
    }
}

impl Extra {
    pub(crate) fn of_ids(ids: Box<[u32]>) -> Self {
        Self { ids, ..Self::default() }
    }

    /// The Subscription Identifiers, if it holds nothing else.
    pub(crate) fn only_ids(&self) -> Option<&[u32]> {
        let Self { ids, source: None, affinity: None, event: None, trail: None } = self else { return None };
        Some(ids)
    }

    /// `None` if every field is empty.
    fn boxed(
        ids: Box<[u32]>,
        source: Option<Source>,
        affinity: Option<u32>,
        event: Option<Arc<MessageEvent>>,
    ) -> Option<Box<Self>> {
        let is_empty = ids.is_empty() && source.is_none() && affinity.is_none() && event.is_none();
        (!is_empty).then(|| Box::new(Self { ids, source, affinity, event, trail: None }))
    }
}

/// The encoding of a [`Delivery`]. The order of fields and variants is part of the format.
#[derive(Serialize, Deserialize)]
struct Encoded<'a> {
    payload: PayloadId,
    size: u32,
    expires_at: Millis,
    qos: QoS,
    retain: bool,
    extra: EncodedExtra<'a>,
}

/// The first two variants have the bytes of the `Option` that version 1 has here.
#[derive(Serialize, Deserialize)]
enum EncodedExtra<'a> {
    None,
    Version1 {
        ids: Cow<'a, [u32]>,
        source: Option<Source>,
    },
    Version4 {
        ids: Cow<'a, [u32]>,
        source: Option<Source>,
        is_fanout: bool,
        affinity: Option<u32>,
        event: Option<Cow<'a, MessageEvent>>,
        trail: Option<Cow<'a, Trail>>,
    },
    Version5 {
        ids: Cow<'a, [u32]>,
        source: Option<Source>,
        is_fanout: bool,
        event: Option<Cow<'a, MessageEvent>>,
        trail: Cow<'a, Trail>,
        marks: Cow<'a, Marks>,
    },
}

impl Serialize for Delivery {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { payload, size, expires_at, qos, retain, is_fanout, .. } = *self;
        let ids = Cow::Borrowed(self.subscription_ids());
        let source = self.source();
        let event = self.event().map(Cow::Borrowed);
        let extra = if let Some((trail, marks)) = self.trail().zip(self.marks()) {
            // Only named queues keep a trail, and they have no affinity.
            EncodedExtra::Version5 {
                ids,
                source,
                is_fanout,
                event,
                trail: Cow::Borrowed(trail),
                marks: Cow::Borrowed(marks),
            }
        } else if self.needs_long_encoding() {
            let trail = self.trail().map(Cow::Borrowed);
            EncodedExtra::Version4 { ids, source, is_fanout, affinity: self.affinity(), event, trail }
        } else if self.extra.is_some() {
            EncodedExtra::Version1 { ids, source }
        } else {
            EncodedExtra::None
        };
        Encoded { payload, size, expires_at, qos, retain, extra }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Delivery {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Encoded { payload, size, expires_at, qos, retain, extra } = Encoded::deserialize(deserializer)?;
        let plain = Self { payload, size, expires_at, qos, retain, is_fanout: false, extra: None };
        Ok(match extra {
            EncodedExtra::None => plain,
            EncodedExtra::Version1 { ids, source } => {
                Self { extra: Extra::boxed(ids.into(), source, None, None), ..plain }
            }
            EncodedExtra::Version4 { ids, source, is_fanout, affinity, event, trail } => {
                let event = event.map(|event| Arc::new(event.into_owned()));
                let trail = trail.map(|trail| Arc::new(trail.into_owned()));
                Self { is_fanout, extra: Extra::boxed(ids.into(), source, affinity, event), ..plain }.with_trail(trail)
            }
            EncodedExtra::Version5 { ids, source, is_fanout, event, trail, marks } => {
                let event = event.map(|event| Arc::new(event.into_owned()));
                let trail = Arc::new(Trail { marks: marks.into_owned(), ..trail.into_owned() });
                Self { is_fanout, extra: Extra::boxed(ids.into(), source, None, event), ..plain }
                    .with_trail(Some(trail))
            }
        })
    }
}
