//! Names that version 2.0 released for its cluster, which handed sessions over between unreplicated stores.

#![allow(deprecated)]

mod moves;
mod notes;
mod queries;
mod shelves;

pub use notes::{Arrived, Notes};
pub use shelves::Shelves;

use crate::Origin;

impl From<ciqadamq_core::Origin> for Origin {
    fn from(origin: ciqadamq_core::Origin) -> Self {
        Self { node: origin.node, message: origin.message }
    }
}

impl From<Origin> for ciqadamq_core::Origin {
    fn from(origin: Origin) -> Self {
        Self { node: origin.node, message: origin.message }
    }
}
