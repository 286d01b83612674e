//! Presence, push events, receipts and reports of losses.

mod devices;
mod event;
mod legacy;
mod losses;
mod presence;
mod presence_index;
mod publication;
mod push;
mod receipts;
mod stub;
mod user_event;
mod watch;

pub use self::event::{LossReason, MessageEvent, MessageEventKind, PushReason};
pub(crate) use self::event::{Reports, WatchKey};
pub(crate) use self::legacy::{absent_users, publish_offline_events};
pub(crate) use self::losses::{
    Losses, audit_streams, check_stream_loss, note_loss, note_losses, publish_losses, renew_loss_report,
};
pub(crate) use self::presence::{Visit, check_absence, device_connected, device_left, forget_presence, index_presence};
pub(crate) use self::presence_index::PresenceIndex;
pub(crate) use self::publication::{PendingEvent, is_reported, publish_pending};
pub(crate) use self::push::{
    await_acknowledgements, awaits_acknowledgements, drop_unreadable_stubs, forget_acknowledgements, index_reports,
    leave_watches, note_acknowledgement, push_discarded, push_overdue, push_unacknowledged, push_without_session,
    restore_receipts, restore_stub, wants_push,
};
pub(crate) use self::user_event::Absence;
pub use self::user_event::{EVENT_PREFIX, Presence, UserEvent};
use crate::collections::{Owned, owner};

owner!(ByEvents);
