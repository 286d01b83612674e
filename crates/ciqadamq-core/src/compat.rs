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
