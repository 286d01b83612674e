//! The payloads, the limits of the store, and the users' accounts.

mod account_listing;
mod accounts;
mod admission;
mod cost;
mod event_eviction;
mod eviction;
mod input;
mod legacy;
mod payloads;
mod ranking;
mod room;
mod senders;
mod totals;

pub use self::account_listing::Account;
pub(crate) use self::accounts::{Accounts, Creation, Payer, Resource, user_key};
pub use self::accounts::{RoutingHeaders, SavedCreation};
pub(crate) use self::admission::{Demand, Quota, with_reserve};
pub(crate) use self::cost::{Cost, Object};
pub(crate) use self::input::Input;
pub use self::payloads::Usage;
pub(crate) use self::payloads::{COPY_BYTES, Payloads, WHOLE};
pub(crate) use self::ranking::{Holding, QueueId};
pub(crate) use self::room::{FAIR_SHARE, QueueKind, Room, window_max};
pub(crate) use self::senders::Sender;
pub use self::totals::Totals;
pub(crate) use self::totals::{Counts, Tally};
