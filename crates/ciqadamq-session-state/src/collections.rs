//! The collections that the tables are made of.

mod exact;
mod owned;
mod paged;
mod sparse;
mod table;
mod tracked;

pub(crate) use self::exact::Exact;
pub(crate) use self::owned::{Owned, owner};
pub(crate) use self::paged::PagedMap;
pub(crate) use self::sparse::{Empty, Sparse, impl_empty};
pub(crate) use self::table::{Set, Table};
pub(crate) use self::tracked::{Counted, Difference, Tracked};
