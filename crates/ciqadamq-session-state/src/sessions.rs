//! Sessions, groups, Wills and the nodes that they are connected to.

mod attach;
mod delivery;
mod discards;
mod eviction;
mod groups;
mod index;
mod lifecycle;
mod named;
mod node_loss;
mod session;
mod share;
mod subscribe;
mod wills;

pub(crate) use self::delivery::reading_work;
pub(crate) use self::index::recount_sessions;
pub use self::session::Session;
pub(crate) use self::session::{Role, Standing};
pub use self::share::GroupSummary;
pub(crate) use self::share::Share;
pub use self::wills::DueWill;
use crate::collections::{Owned, owner};

owner!(BySessions);
