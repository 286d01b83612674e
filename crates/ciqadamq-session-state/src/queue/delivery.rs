//! A message in one queue.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Job;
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
    /// Whether the topic has a fan-out prefix, or the message has a list of several users. Set from version 4 on.
    pub(crate) is_fanout: bool,
    /// Whether the publisher chose `expires_at`. It is set only while a session watches for gaps.
    pub(crate) has_own_expiry: bool,
    pub(crate) extra: Option<Box<Extra>>,
}

/// The fields that most deliveries do not need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Extra {
    ids: Box<[u32]>,
    source: Option<Source>,
    affinity: Option<u32>,
    pub(super) event: Option<Arc<MessageEvent>>,
    pub(super) trail: Option<Arc<Trail>>,
    userid: Option<Arc<str>>,
    pub(super) job: Option<Box<Job>>,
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

impl Class {
    pub(super) fn of(qos: QoS, is_fanout: bool) -> Self {
        match qos {
            QoS::AtMostOnce => Self::AtMostOnce,
            _ if is_fanout => Self::Fanout,
            _ => Self::Private,
        }
    }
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

    /// For a message with a list: the user whose copy this is. It takes the place of [`ciqadamq_core::USERID_LEVEL`] in the
    /// content's topic and routing key, also in an event about the message.
    pub fn userid(&self) -> Option<&str> {
        self.extra.as_ref()?.userid.as_deref()
    }

    /// Whether it came from a group or a named queue.
    pub fn is_shared(&self) -> bool {
        self.source().is_some()
    }

    /// The first cluster version that can encode it.
    pub fn version(&self) -> u16 {
        match self.marks() {
            _ if self.needs_full_encoding() => 8,
            _ if self.userid().is_some() => 6,
            Some(_) => 5,
            None if self.needs_long_encoding() => 4,
            None => 1,
        }
    }

    /// The marks of the trail. `None` if they are empty.
    fn marks(&self) -> Option<&Marks> {
        self.trail().map(|trail| &trail.marks).filter(|marks| **marks != Marks::default())
    }

    fn needs_full_encoding(&self) -> bool {
        self.has_own_expiry || self.job().is_some()
    }

    fn needs_long_encoding(&self) -> bool {
        let is_new = |extra: &Extra| extra.affinity.is_some() || extra.event.is_some() || extra.trail.is_some();
        self.is_fanout || self.extra.as_deref().is_some_and(is_new)
    }

    pub(crate) fn class(&self) -> Class {
        Class::of(self.qos, self.is_fanout)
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

    pub(crate) fn with_trail(mut self, trail: Trail) -> Self {
        self.extra.get_or_insert_default().trail = Some(Arc::new(trail));
        self
    }

    pub(crate) fn job(&self) -> Option<&Job> {
        self.extra.as_ref()?.job.as_deref()
    }

    pub(crate) fn job_mut(&mut self) -> Option<&mut Job> {
        self.extra.as_mut()?.job.as_deref_mut()
    }

    /// The message as a work queue holds it, which has no affinity, or with `None` as a plain group does.
    pub(crate) fn with_job(mut self, job: Option<Job>) -> Self {
        if job.is_some() || self.job().is_some() {
            let extra = self.extra.map(|extra| *extra).unwrap_or_default();
            self.extra = Extra { job: job.map(Box::new), affinity: None, ..extra }.boxed();
        }
        self
    }

    pub(crate) fn with_userid(mut self, userid: Option<Arc<str>>) -> Self {
        if userid.is_some() {
            self.extra.get_or_insert_default().userid = userid;
        }
        self
    }

    pub(crate) fn shared_userid(&self) -> Option<Arc<str>> {
        self.extra.as_ref()?.userid.clone()
    }

    /// An event about this message.
    pub(crate) fn to_event(&self, event: MessageEvent) -> Self {
        let extra =
            Some(Box::new(Extra { event: Some(Arc::new(event)), userid: self.shared_userid(), ..Extra::default() }));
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
        let extra = match self.extra.as_deref() {
            None if ids.is_empty() => None,
            None => Extra::of(ids.into(), None).boxed(),
            Some(Extra { affinity, event, trail, userid, job, .. }) => {
                let (event, trail, userid) = (event.clone(), trail.clone(), userid.clone());
                Extra { ids: ids.into(), source: None, affinity: *affinity, event, trail, userid, job: job.clone() }
                    .boxed()
            }
        };
        Self { qos, retain, extra, ..*self }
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
    fn of(ids: Box<[u32]>, userid: Option<Arc<str>>) -> Self {
        Self { ids, userid, ..Self::default() }
    }

    /// `None` if every field is empty.
    fn boxed(self) -> Option<Box<Self>> {
        let Self { ids, source, affinity, event, trail, userid, job } = &self;
        let has_route = !ids.is_empty() || source.is_some() || affinity.is_some() || userid.is_some();
        (has_route || event.is_some() || trail.is_some() || job.is_some()).then(|| Box::new(self))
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
    Version6 {
        ids: Cow<'a, [u32]>,
        source: Option<Source>,
        is_fanout: bool,
        affinity: Option<u32>,
        event: Option<Cow<'a, MessageEvent>>,
        trail: Option<(Cow<'a, Trail>, Cow<'a, Marks>)>,
        userid: Cow<'a, str>,
    },
    Version8 {
        ids: Cow<'a, [u32]>,
        source: Option<Source>,
        is_fanout: bool,
        affinity: Option<u32>,
        event: Option<Cow<'a, MessageEvent>>,
        trail: Option<(Cow<'a, Trail>, Cow<'a, Marks>)>,
        userid: Option<Cow<'a, str>>,
        has_own_expiry: bool,
        job: Option<Cow<'a, Job>>,
    },
}

impl Serialize for Delivery {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { payload, size, expires_at, qos, retain, is_fanout, has_own_expiry, .. } = *self;
        let ids = Cow::Borrowed(self.subscription_ids());
        let source = self.source();
        let event = self.event().map(Cow::Borrowed);
        let userid = self.userid().map(Cow::Borrowed);
        let marked_trail = || self.trail().map(|trail| (Cow::Borrowed(trail), Cow::Borrowed(&trail.marks)));
        let extra = if self.needs_full_encoding() {
            let (affinity, trail, job) = (self.affinity(), marked_trail(), self.job().map(Cow::Borrowed));
            EncodedExtra::Version8 { ids, source, is_fanout, affinity, event, trail, userid, has_own_expiry, job }
        } else if let Some(userid) = userid {
            let trail = marked_trail();
            EncodedExtra::Version6 { ids, source, is_fanout, affinity: self.affinity(), event, trail, userid }
        } else if let Some((trail, marks)) = self.trail().zip(self.marks()) {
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
        let shared_event = |event: Option<Cow<'_, MessageEvent>>| event.map(|event| Arc::new(event.into_owned()));
        let marked = |(trail, marks): (Cow<'_, Trail>, Cow<'_, Marks>)| {
            Arc::new(Trail { marks: marks.into_owned(), ..trail.into_owned() })
        };
        let has_own_expiry = matches!(extra, EncodedExtra::Version8 { has_own_expiry: true, .. });
        let (is_fanout, extra) = match extra {
            EncodedExtra::None => (false, Extra::default()),
            EncodedExtra::Version1 { ids, source } => (false, Extra { source, ..Extra::of(ids.into(), None) }),
            EncodedExtra::Version4 { ids, source, is_fanout, affinity, event, trail } => {
                let trail = trail.map(|trail| Arc::new(trail.into_owned()));
                (
                    is_fanout,
                    Extra { source, affinity, event: shared_event(event), trail, ..Extra::of(ids.into(), None) },
                )
            }
            EncodedExtra::Version5 { ids, source, is_fanout, event, trail, marks } => {
                let trail = Some(marked((trail, marks)));
                (is_fanout, Extra { source, event: shared_event(event), trail, ..Extra::of(ids.into(), None) })
            }
            EncodedExtra::Version6 { ids, source, is_fanout, affinity, event, trail, userid } => {
                let extra = Extra::of(ids.into(), Some(userid.into()));
                (is_fanout, Extra { source, affinity, event: shared_event(event), trail: trail.map(marked), ..extra })
            }
            EncodedExtra::Version8 { ids, source, is_fanout, affinity, event, trail, userid, job, .. } => {
                let job = job.map(|job| Box::new(job.into_owned()));
                let extra = Extra { job, ..Extra::of(ids.into(), userid.map(Into::into)) };
                (is_fanout, Extra { source, affinity, event: shared_event(event), trail: trail.map(marked), ..extra })
            }
        };
        Ok(Self { payload, size, expires_at, qos, retain, is_fanout, has_own_expiry, extra: extra.boxed() })
    }
}
