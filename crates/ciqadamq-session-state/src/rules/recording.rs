//! A recorded log: encoded entries, each with checksums of the state and the effects that it led to.
//!
//! The example `record` includes this file too, so it uses only the public interface.

use serde::{Deserialize, Serialize};

use crate::{Applied, Blob, Effect, Notice, RaftGroupId, State, StreamNotice};

pub const GROUP: RaftGroupId = RaftGroupId(7);

/// A file is a list of these in postcard's encoding.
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

/// Applies the next entry of a log.
pub fn apply(state: &mut State, entry: &Blob) -> Checksums {
    let applied = state.apply_encoded(state.applied() + 1, GROUP, &entry.0).expect("the entry is valid");
    let snapshot = state.encode(GROUP).expect("the state can be encoded");
    Checksums { state: crc32fast::hash(&snapshot), effects: crc32fast::hash(describe(&applied).as_bytes()) }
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
        other => format!("{other:?}"),
    }));
    lines.join("\n")
}

fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::Notice(Notice::QueuedOffline(client_id, delivery)) => format!("{client_id} {:?}", delivery.payload),
        Effect::Notice(Notice::Dropped(client_id, delivery, reason)) => {
            format!("{client_id:?} {:?} {reason:?}", delivery.payload)
        }
        Effect::Notice(Notice::Ended { client_id, reason, .. }) => format!("{client_id} {reason:?}"),
        other => format!("{other:?}"),
    }
}
