//! The short way to connected clients.
//!
//! In the engine a message for a client goes into a channel, from there into a bounded queue behind a rate limiter, and from there past
//! two lists of hooks to the socket; each step is a turn of the session's task. Here it is one step: whoever routes the
//! message puts it into the client's [inbox](lane), and the session's task writes all that is there to the [socket](outlet).
//!
//! It is for sessions that end with their connection, while their clients keep up. A message for a persistent session has a place on
//! the disk and a Packet Identifier that belongs to it; what a client does not take at once has to wait somewhere. Both are matters of the
//! engine's way, which stays as it is, and to which a [lane](lane::Lane) gives what it cannot send.
//!
//! Two facts about the engine carry this. When its session has worked off a message from its channel, the first thing that it does is to
//! ask for the window of unacknowledged messages: that is when a lane sends. And it says of a session when its connection ends, before
//! anything else happens: then a lane ends.
//!
//! And what a member of a shared subscription cannot take any more goes to [another](members).
//!
//! Linux only: elsewhere nobody tells how much a socket takes.

#![cfg(target_os = "linux")]

mod batch;

mod lane;
mod lanes;
mod letter;
mod members;
mod metrics;
mod outlet;
mod packet;
mod plugin;
mod retired;
mod session;
mod shared;
mod too_large;

pub use plugin::{Connections, register};
pub use retired::register_name;
