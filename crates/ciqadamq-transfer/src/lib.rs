#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod batching;
mod parts;
mod wire;

pub use parts::{Parts, SMALL_BYTES, release_while_waiting};
pub use wire::Wire;
