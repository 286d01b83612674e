//! The payloads, the limits of the store, and the users' accounts.

mod absences;
mod account_listing;
mod accounts;
mod admission;
mod cost;
mod eviction;
mod input;
mod legacy;
mod limits;
mod memory;
mod outlived;
mod payloads;
mod purged;
mod queries;
mod ranking;
mod room;
mod totals;
mod usage;

pub use self::account_listing::Account;
pub(crate) use self::accounts::{Accounts, Creation, Payer, Resource, user_key};
pub use self::accounts::{RoutingHeaders, SavedCreation};
pub use self::admission::Thresholds;
pub(crate) use self::admission::{
    Demand, Quota, admit, exceeds_reserve, fits, fits_beside, owns_too_much, room, store, with_reserve,
};
pub(crate) use self::cost::{Cost, Object};
pub(crate) use self::eviction::drop_events_of_dropped;
pub(crate) use self::input::{
    Input, Sender, as_sender, charge_input, charge_job, defer_sender, forget_deferred_sender, forget_input,
    forget_taken_input, has_quota, is_over_quota_in, sender_of,
};
pub(crate) use self::memory::{COPY_MEMORY, Charges, session_charge};
pub use self::memory::{KEY_MEMORY, MESSAGE_MEMORY, MemoryLimit, MemoryUse};
pub(crate) use self::payloads::Payloads;
pub(crate) use self::purged::{drop_unreadable_purged, release_later, release_purged};
pub use self::queries::{QueueHolder, QueueSummary};
pub(crate) use self::ranking::{Holding, Ranking};
pub(crate) use self::room::{FAIR_SHARE, QueueKind, Room, window_max};
pub use self::totals::Totals;
pub(crate) use self::totals::{Counts, Tally};
pub(crate) use self::usage::WHOLE;
pub use self::usage::{COPY_BYTES, Usage};
use crate::collections::{Owned, owner};

owner!(ByStore);
