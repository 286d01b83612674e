//! What a client may not do to others, and the limits of a node.

#[cfg(target_os = "linux")]
mod bursts;
mod connections;
mod entries;
#[cfg(target_os = "linux")]
mod handshakes;
mod limits;
mod malformed;
mod memory;
mod pool;
#[cfg(target_os = "linux")]
mod resources;
mod sizes;
mod storms;
