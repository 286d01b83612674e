//! The body of a snapshot. Each version appends a part to those of the earlier ones.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;

use serde::de::DeserializeOwned;
use serde::ser::SerializeTuple as _;
use serde::{Serialize, Serializer};

use super::encoding::{SNAPSHOT, Tag, check_header};
use super::io::ReadFlavor;
use super::owned;
use super::rebuild::Parts;
use crate::amqp::Extension;
use crate::gaps::Gaps;
use crate::queue::{Backlog, Compact};
use crate::rules::Rules;
use crate::sessions::{Share, Standing};
use crate::state::Data;
use crate::store::Input;
use crate::streams::StreamLoss;
use crate::userids::Restrictions;
use crate::wire::SettingsPart;
use crate::{Delayed, EncodingError, Limits, Owner, PayloadId, RaftGroupId, Session, SessionId, ShareId};

const DISAGREEMENT: EncodingError = EncodingError::Damaged("the parts of a snapshot disagree");

/// The fields that version 3 adds to a session: its cursor, whether it keeps its backlog, and its Receive Maximum.
type SessionFields = (PayloadId, bool, Option<NonZeroU16>);
type Pins = BTreeMap<u32, (SessionId, PayloadId)>;

pub(super) struct Body<'a>(pub(super) &'a Data);

/// A sequence whose values are made while they are encoded. A sequence of pairs has the bytes of a map.
struct Lazy<F>(F);

struct Decoder<'a>(postcard::Deserializer<'a, ReadFlavor<'a>>);

impl Serialize for Body<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let data = self.0;
        let mut parts = serializer.serialize_tuple(data.rules.version().into())?;
        parts.serialize_element(&version_1(data))?;
        if let Some(history) = &data.history {
            parts.serialize_element(history)?;
        }
        if data.rules.has_policy {
            parts.serialize_element(&version_3(data))?;
        }
        if data.rules.has_delivery_policy {
            parts.serialize_element(&version_4(data))?;
        }
        if data.rules.has_account_policy {
            parts.serialize_element(&version_5(data))?;
        }
        if data.rules.has_backend_policy {
            parts.serialize_element(&version_6(data))?;
        }
        if data.rules.has_group_declarations {
            parts.serialize_element(&version_7(data))?;
        }
        if data.rules.has_compact_backlogs {
            parts.serialize_element(&backlogs(data))?;
        }
        if data.rules.has_work_queues {
            parts.serialize_element(&version_8(data))?;
        }
        if data.rules.has_judgements {
            parts.serialize_element(&version_9(data))?;
        }
        if data.rules.has_replays {
            parts.serialize_element(&version_10(data))?;
        }
        if data.rules.has_memory_limit {
            parts.serialize_element(&data.limits.unwrap_or_default().store_memory)?;
        }
        parts.end()
    }
}

/// Decodes a snapshot, including its header.
pub(super) fn decode_snapshot(group: RaftGroupId, input: ReadFlavor<'_>) -> Result<Data, EncodingError> {
    let mut reader = Decoder(postcard::Deserializer::from_flavor(input));
    if reader.next::<Tag>() != Ok(SNAPSHOT) {
        return Err(EncodingError::Damaged("wrong tag"));
    }
    let (version, found) = reader.next()?;
    check_header(group, version, found)?;
    let mut data = Data { rules: Rules::of(version), ..Data::default() };
    let mut parts = Parts::default();
    read_version_1(&mut reader, &mut data, &mut parts)?;
    if data.rules.has_history {
        data.history = Some(reader.next()?);
    }
    if data.rules.has_policy {
        read_version_3(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_delivery_policy {
        read_version_4(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_account_policy {
        read_version_5(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_backend_policy {
        read_version_6(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_group_declarations {
        read_version_7(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_compact_backlogs {
        read_backlogs(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_work_queues {
        read_version_8(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_judgements {
        read_version_9(&mut reader, &mut data, &mut parts)?;
    }
    if data.rules.has_replays {
        read_version_10(&mut reader, &mut data)?;
    }
    if data.rules.has_memory_limit {
        let store_memory = reader.next()?;
        data.limits = data.limits.map(|limits| Limits { store_memory, ..limits });
    }
    parts.queues.values_mut().for_each(|queue| queue.has_expiry_rule = data.rules.expires_behind_front);
    if reader.0.finalize()? {
        return Err(EncodingError::Damaged("trailing bytes"));
    }
    parts.complete(data).ok_or(EncodingError::Damaged("a shared subscription has no group"))
}

fn version_1(data: &Data) -> impl Serialize {
    let Data { applied, last_id, last_will_index, members, retained, wills, .. } = data;
    let counters = (applied, last_id, last_will_index);
    let sessions = Lazy(|| data.sessions.iter().map(|(id, session)| (id, session_in_version_1(data, session))));
    let shares = Lazy(|| data.shares.iter().map(|(id, share)| (id, share_in_version_1(data, share))));
    (counters, members, sessions, shares, retained, wills, &data.revocations, &data.migration, &data.restore)
}

fn session_in_version_1<'a>(data: &Data, session: &'a Session) -> Cow<'a, Session> {
    let mut session = Cow::Borrowed(session);
    if data.rules.has_compact_backlogs && !session.backlog.items().is_empty() {
        session.to_mut().backlog = Backlog::default();
    }
    session
}

fn share_in_version_1<'a>(data: &Data, share: &'a Share) -> Cow<'a, Share> {
    let mut share = Cow::Borrowed(share);
    if data.rules.has_compact_backlogs && !share.backlog.items().is_empty() {
        share.to_mut().backlog = Backlog::default();
    }
    share
}

fn read_version_1(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    (data.applied, data.last_id, data.last_will_index) = reader.next()?;
    (data.members, parts.sessions, parts.shares, data.retained) = reader.next()?;
    (data.wills, data.revocations, data.migration, data.restore) = reader.next()?;
    Ok(())
}

/// This part begins with a flag that is always set.
fn version_3(data: &Data) -> impl Serialize {
    let (policy, ..) = data.settings.parts();
    let Data { queue_messages, streams, departures, delayed, absences, .. } = data;
    let sessions = each_session(data, |session| -> SessionFields {
        (session.cursor, session.keeps_backlog, session.link.as_ref().and_then(|link| link.receive_max))
    });
    let queues: Vec<_> = data.queues().collect();
    (true, policy, queue_messages, streams, departures, delayed, absences, sessions, queues)
}

fn read_version_3(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    if !reader.next::<bool>()? {
        return Err(DISAGREEMENT);
    }
    data.settings.set(SettingsPart::Version3(&reader.next()?));
    data.queue_messages = reader.next()?;
    parts.streams = reader.next()?;
    data.departures = reader.next()?;
    parts.delayed = reader.next()?;
    data.absences = reader.next()?;
    reader.each_session(parts, |session, (cursor, keeps_backlog, receive_max): SessionFields| {
        session.cursor = cursor;
        session.keeps_backlog = keeps_backlog;
        if let Some(link) = &mut session.link {
            link.receive_max = receive_max;
        }
    })?;
    parts.queues = reader.next()?;
    let has_backlogs = parts.queues.keys().all(|id| parts.shares.contains_key(id));
    if has_backlogs { Ok(()) } else { Err(EncodingError::Damaged("a queue has no backlog")) }
}

fn version_4(data: &Data) -> impl Serialize {
    let (_, delivery_policy, ..) = data.settings.parts();
    let Data { limits, evicted, reports, .. } = data;
    let standings = each_session(data, |session| session.standing);
    let owners: Vec<_> =
        data.delayed.iter().filter_map(|(key, message)| Some((key, message.owner.as_ref()?))).collect();
    let pinned = data.shares.iter().filter(|(_, share)| !share.pins.is_empty());
    let pins: Vec<_> = pinned.map(|(id, share)| (id, &share.pins)).collect();
    let streams = data.streams.by_filter.iter();
    let losses: Vec<_> = streams.filter_map(|(filter, stream)| Some((filter, stream.loss?))).collect();
    let queues: Vec<_> = data.queues().map(|(id, queue)| (id, &queue.dead_lettering, &queue.turns)).collect();
    (delivery_policy, limits, evicted, reports, standings, owners, pins, losses, &data.exchanges, queues)
}

fn read_version_4(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    data.settings.set(SettingsPart::Version4(reader.next()?));
    data.limits = reader.next()?;
    data.evicted = reader.next()?;
    data.reports = reader.next()?;
    reader.each_session(parts, |session, standing: Standing| session.standing = standing)?;
    for (key, owner) in reader.next::<Vec<(Delayed, Box<Owner>)>>()? {
        parts.delayed.get_mut(&key).ok_or(DISAGREEMENT)?.owner = Some(owner);
    }
    for (id, pins) in reader.next::<Vec<(ShareId, Pins)>>()? {
        parts.shares.uncounted().get_mut(&id).ok_or(DISAGREEMENT)?.pins = pins;
    }
    for (filter, loss) in reader.next::<Vec<(Box<str>, StreamLoss)>>()? {
        parts.streams.by_filter.uncounted().get_mut(&filter).ok_or(DISAGREEMENT)?.loss = Some(loss);
    }
    data.exchanges = reader.next()?;
    for (id, dead_lettering, turns) in reader.next::<Vec<(ShareId, _, _)>>()? {
        let queue = parts.queues.get_mut(&id).ok_or(DISAGREEMENT)?;
        queue.dead_lettering = dead_lettering;
        queue.turns = turns;
    }
    Ok(())
}

fn version_5(data: &Data) -> impl Serialize {
    let (_, _, account_policy, _) = data.settings.parts();
    let Data { creations, input, routing_headers, stubs, dead_letters, .. } = data;
    let purged: Vec<_> = data.purged.iter().filter(|_| !data.rules.has_compact_backlogs).collect();
    let queues: Vec<(ShareId, &Extension)> = data.queues().map(|(id, queue)| (id, &queue.extension)).collect();
    let of_queues = (queues, &data.referred, &data.queue_policies);
    (account_policy, creations, input, routing_headers, stubs, dead_letters, purged, &data.deferred_senders, of_queues)
}

fn read_version_5(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    data.settings.set(SettingsPart::Version5(reader.next()?));
    data.creations = reader.next()?;
    data.input = owned(reader.next::<Input>()?.with_sums());
    data.routing_headers = reader.next()?;
    data.stubs = reader.next()?;
    data.dead_letters = reader.next()?;
    data.purged = reader.next()?;
    data.deferred_senders = reader.next()?;
    for (id, extension) in reader.next::<Vec<(ShareId, Extension)>>()? {
        parts.queues.get_mut(&id).ok_or(DISAGREEMENT)?.extension = extension;
    }
    data.referred = reader.next()?;
    data.queue_policies = reader.next()?;
    Ok(())
}

fn version_6(data: &Data) -> impl Serialize {
    let shares: Vec<_> = data.shares.iter().map(|(id, share)| (id, share.served_at, share.event_cursor)).collect();
    let (.., backend_policy) = data.settings.parts();
    (backend_policy, &data.started_at, shares)
}

fn read_version_6(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    data.settings.set(SettingsPart::Version6(reader.next()?));
    data.started_at = reader.next()?;
    for (id, served_at, event_cursor) in reader.next::<Vec<(ShareId, _, _)>>()? {
        let share = parts.shares.uncounted().get_mut(&id).ok_or(DISAGREEMENT)?;
        share.served_at = served_at;
        share.event_cursor = event_cursor;
    }
    Ok(())
}

fn version_7(data: &Data) -> impl Serialize {
    let marked = data.shares.iter().filter(|(_, share)| share.declaration.is_some() || share.is_left_by_backend);
    let groups: Vec<_> = marked.map(|(id, group)| (id, group.declaration, group.is_left_by_backend)).collect();
    let retries: Vec<_> = data.queues().map(|(id, queue)| (id, queue.extension.held.failed_retries)).collect();
    (groups, retries, &data.ended_groups, &data.restrictions, &data.sweeps)
}

fn read_version_7(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    for (id, declaration, is_left_by_backend) in reader.next::<Vec<(ShareId, _, _)>>()? {
        let group = parts.shares.uncounted().get_mut(&id).ok_or(DISAGREEMENT)?;
        group.declaration = declaration;
        group.is_left_by_backend = is_left_by_backend;
    }
    for (id, failed_retries) in reader.next::<Vec<(ShareId, _)>>()? {
        parts.queues.get_mut(&id).ok_or(DISAGREEMENT)?.extension.held.failed_retries = failed_retries;
    }
    data.ended_groups = reader.next()?;
    data.restrictions = owned(reader.next::<Restrictions>()?.with_order());
    data.sweeps = reader.next()?;
    Ok(())
}

/// The waiting messages, which the earlier parts then leave out.
fn backlogs(data: &Data) -> impl Serialize {
    let of_shares: Vec<_> = data.shares.iter().map(|(id, share)| (id, Compact(&share.backlog))).collect();
    let purged: Vec<_> = data.purged.iter().map(Compact).collect();
    (each_session(data, |session| Compact(&session.backlog)), of_shares, purged)
}

fn read_backlogs(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    reader.each_session(parts, |session, Compact(backlog): Compact<Backlog>| session.backlog = backlog)?;
    for (id, Compact(backlog)) in reader.next::<Vec<(ShareId, Compact<Backlog>)>>()? {
        parts.shares.uncounted().get_mut(&id).ok_or(DISAGREEMENT)?.backlog = backlog;
    }
    let purged = reader.next::<Vec<Compact<Backlog>>>()?;
    data.purged = owned(purged.into_iter().map(|Compact(backlog)| backlog).collect::<VecDeque<_>>());
    Ok(())
}

fn version_8(data: &Data) -> impl Serialize {
    let queues: Vec<_> = data.shares.iter().filter_map(|(id, group)| Some((id, group.work.as_ref()?))).collect();
    (data.settings.idempotency_keys, queues, &data.unfinished_work, &data.keys, &data.gaps)
}

fn read_version_8(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    data.settings.set(SettingsPart::Version8(reader.next()?));
    for (id, work) in reader.next::<Vec<(ShareId, _)>>()? {
        parts.shares.uncounted().get_mut(&id).ok_or(DISAGREEMENT)?.work = Some(work);
    }
    data.unfinished_work = reader.next()?;
    data.keys = reader.next()?;
    data.gaps = reader.next()?;
    Ok(())
}

fn version_9(data: &Data) -> impl Serialize {
    let queues = data.shares.iter().filter_map(|(id, group)| Some((id, &group.work.as_ref()?.scheduler.judgement)));
    (queues.collect::<Vec<_>>(), data.gaps.renewal)
}

fn read_version_9(reader: &mut Decoder<'_>, data: &mut Data, parts: &mut Parts) -> Result<(), EncodingError> {
    for (id, judgement) in reader.next::<Vec<(ShareId, _)>>()? {
        let work = parts.shares.uncounted().get_mut(&id).and_then(|group| group.work.as_mut());
        work.ok_or(DISAGREEMENT)?.scheduler.judgement = judgement;
    }
    let mut gaps = Gaps::clone(&data.gaps);
    gaps.renewal = reader.next()?;
    data.gaps = owned(gaps);
    Ok(())
}

fn version_10(data: &Data) -> impl Serialize {
    (&data.replays, &data.lags, &data.input_queues)
}

fn read_version_10(reader: &mut Decoder<'_>, data: &mut Data) -> Result<(), EncodingError> {
    data.replays = reader.next()?;
    data.lags = reader.next()?;
    data.input_queues = reader.next()?;
    Ok(())
}

/// One value for each session, in their order.
fn each_session<'a, T: Serialize>(data: &'a Data, value: fn(&'a Session) -> T) -> impl Serialize {
    Lazy(move || data.sessions.iter().map(move |(_, session)| value(session)))
}

impl<F: Fn() -> I, I: ExactSizeIterator<Item: Serialize>> Serialize for Lazy<F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0())
    }
}

impl Decoder<'_> {
    fn next<T: DeserializeOwned>(&mut self) -> Result<T, EncodingError> {
        Ok(T::deserialize(&mut self.0)?)
    }

    fn each_session<T: DeserializeOwned + Default>(
        &mut self,
        parts: &mut Parts,
        set: impl Fn(&mut Session, T),
    ) -> Result<(), EncodingError> {
        let mut all = self.next::<Vec<T>>()?.into_iter();
        if all.len() != parts.sessions.len() {
            return Err(DISAGREEMENT);
        }
        parts.sessions.uncounted().for_each_mut(|_, session| set(session, all.next().unwrap_or_default()));
        Ok(())
    }
}
