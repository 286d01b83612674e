//! Names that version 2.0 released and the broker no longer uses.
//!
//! They joined the unreplicated session store to the cluster, which handed sessions over between nodes.

#![allow(deprecated)]

mod arrivals;
mod moves;
mod outbox;
mod retained;
mod sessions;
mod turn;

pub use arrivals::{Arrival, Arrivals, Known, Origin};
pub use moves::{MoveTag, Moves, OtherMoves, UNRELEASED};
pub use outbox::{Filed, LeftOver, Letter, Outbox, Remembered};
pub use retained::{RetainedCopies, RetainedCopy};
pub use sessions::{LocalOwners, Waiting};
pub use turn::{behind, turn};

// In version 2.0, `Principal` had this auto trait. The only field that now prevents it is a lock around an `Arc` that
// is replaced whole, so a panic cannot leave it half changed.
impl std::panic::RefUnwindSafe for crate::Principal {}

const _: () = {
    const fn is_unwind_safe<T: std::panic::UnwindSafe>() {}
    is_unwind_safe::<crate::Principals>();
};
