//! Presence, push events, receipts and reports of losses.

mod devices;
mod event;
mod legacy;
mod losses;
mod presence;
mod presence_index;
mod publication;
mod push;
mod stub;
mod user_event;

pub(crate) use self::event::{EventTopic, Loss, Watch, WatchKey};
pub use self::event::{LossReason, MessageEvent, MessageEventKind, PushReason};
pub(crate) use self::losses::Losses;
pub(crate) use self::presence::Visit;
pub(crate) use self::presence_index::PresenceIndex;
pub(crate) use self::publication::PendingEvent;
pub(crate) use self::user_event::Absence;
pub use self::user_event::{EVENT_PREFIX, Presence, UserEvent};
