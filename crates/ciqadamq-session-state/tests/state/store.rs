//! The limits of the store, and what it refuses or drops at them.

mod accounts;
mod admission;
mod charges;
mod dropping;
mod memory_limit;
mod reserves;
