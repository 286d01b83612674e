//! What the broker needs of the operating system. The README gives the rules of each module.

pub mod dns;
pub mod files;
pub mod pem;
pub mod permissions;
pub mod resources;
pub mod ticks;
