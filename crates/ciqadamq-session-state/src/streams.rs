//! Streams: the messages of a filter with many persistent subscribers, stored once.

mod lane;
mod reading;
mod stream;

pub use self::lane::Broadcast;
pub(crate) use self::lane::{Lane, Reader};
pub use self::stream::StreamNotice;
pub(crate) use self::stream::{Readers, StreamLoss, Streams, interleave, next_in};
