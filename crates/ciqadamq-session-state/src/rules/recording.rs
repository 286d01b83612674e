//! A recorded log: encoded entries, each with checksums of the state and the effects that it led to.
//!
//! The example `record` includes this file too, so it uses only the public interface.

use serde::{Deserialize, Serialize};

use crate::{Applied, Blob, Discard, Effect, Notice, RaftGroupId, Refusal, Reply, State, StreamNotice};

pub const GROUP: RaftGroupId = RaftGroupId(7);

/// A log has a [`Review`] of the state after each of this many entries, and at its end.
pub const REVIEW_INTERVAL: usize = 20;

/// A file is a list of these in postcard's encoding. Since 2.4.0 a list of [`Review`]s follows it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Step {
    pub entry: Blob,
    pub checksums: Checksums,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksums {
    pub state: u32,
    pub effects: u32,
}

/// Checksums of what the driver reads from a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    pub queries: u32,
    pub backup: u32,
}

/// Applies the next entry of a log.
pub fn apply(state: &mut State, entry: &Blob) -> (Checksums, Applied) {
    let (effects, applied) = apply_for_effects(state, entry);
    let snapshot = state.encode(GROUP).expect("the state can be encoded");
    (Checksums { state: crc32fast::hash(&snapshot), effects }, applied)
}

/// Like [`apply`], but returns only the checksum of the effects.
pub fn apply_for_effects(state: &mut State, entry: &Blob) -> (u32, Applied) {
    let applied = state.apply_encoded(state.applied() + 1, GROUP, &entry.0).expect("the entry is valid");
    (crc32fast::hash(describe(&applied).as_bytes()), applied)
}

/// The state of a replica that starts from a snapshot of this one.
pub fn copy_of(state: &State) -> State {
    let snapshot = state.encode(GROUP).expect("the state can be encoded");
    State::decode(GROUP, &snapshot).expect("the snapshot is valid")
}

/// Consumes the state, as a backup does.
pub fn review(state: State) -> Review {
    let loads = [state.usage(), state.charged(), state.backend_load()].map(|load| (load.messages, load.bytes));
    let queues: Vec<_> = state.queues_after("").map(|queue| (queue.ready, queue.unacknowledged, queue.held)).collect();
    let counts = (state.session_count(), state.filter_count(), state.retained_owned(), state.queued_in_groups());
    let queries = checksum((state.next_deadline(), state.has_work(), loads, queues, counts));
    let now = state.time().unwrap_or_default();
    let (items, extras) = state.into_backup(now);
    Review { queries, backup: checksum((items.iter().collect::<Vec<_>>(), extras)) }
}

fn checksum(value: impl Serialize) -> u32 {
    crc32fast::hash(&postcard::to_stdvec(&value).expect("the value can be encoded"))
}

/// Names values one by one, so that a new field of a type does not change the text.
fn describe(applied: &Applied) -> String {
    let effects = &applied.effects;
    let mut lines = vec![format!("{:?} {}", effects.released, applied.mismatches.len())];
    lines.extend(effects.stored.iter().map(|(id, content)| format!("{id:?} {:?}", content.0)));
    lines.extend(effects.wills.iter().map(|message| format!("{} {:?}", message.topic, message.content.0)));
    lines.extend(effects.addressed.iter().map(|(to, effect)| format!("{} {}", to.node, describe_effect(effect))));
    lines.extend(applied.stream_notices.iter().map(|(_, notice)| match notice {
        StreamNotice::Queued(filters, delivery) => format!("{filters:?} {:?}", delivery.payload),
        StreamNotice::Discarded(discard) => describe_discard(discard),
        StreamNotice::Refused(sequence, limit) => format!("refused {sequence} {}", describe_discard(limit)),
        other => format!("{other:?}"),
    }));
    lines.join("\n")
}

fn describe_discard(discard: &Discard) -> String {
    format!("{} {} {} {}", discard.holder.as_str(), discard.name, discard.cause.as_str(), discard.count)
}

fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::Notice(Notice::QueuedOffline(client_id, delivery)) => format!("{client_id} {:?}", delivery.payload),
        Effect::Notice(Notice::Dropped(client_id, delivery, reason)) => {
            format!("{client_id:?} {:?} {reason:?}", delivery.payload)
        }
        Effect::Notice(Notice::Ended { client_id, reason, .. }) => format!("{client_id} {reason:?}"),
        Effect::Reply(sequence, result) => format!("{:?}", Effect::Reply(*sequence, as_recorded(*result))),
        other => format!("{other:?}"),
    }
}

/// The logs have these results under the names that they shared up to version 2.8.0.
fn as_recorded(result: Result<Reply, Refusal>) -> Result<Reply, Refusal> {
    use Refusal::*;
    match result {
        Ok(Reply::NotFound) => Ok(Reply::Existed(false)),
        Ok(Reply::Discarded(count) | Reply::Handled(count)) => Ok(Reply::Published(count)),
        Err(TooManyPolicies | TooManyObjects) => Err(TooManySubscribers),
        Err(TooManyBans | UntrustedMember | DeclaredDifferently | InUse) => Err(Conflict),
        Err(MayNotJoin | QueueLocked | ReservedName) => Err(NotOwner),
        Err(NoSuchExchange) => Err(OutOfOrder),
        Err(QueueNotEmpty) => Err(NotEmpty),
        other => other,
    }
}
