//! Streams: the messages of a filter with many persistent subscribers, stored once.
//!
//! Payload identifiers rise in log order, so one cursor is a session's place in all its streams. A session works out its
//! copies of a message when it reads it. Its subscriptions must then be those that it had at the publication, so a
//! change of them first moves its unread messages to its private queue.

mod lane;
mod reading;
mod removal;
mod stream;
mod unread;

pub use self::lane::Broadcast;
pub(crate) use self::lane::{Lane, Reader};
pub(crate) use self::reading::{
    add_reader, append, lacks_stream, lags, move_reader, open_stream_if_wide, readers_of, remove_reader, request_round,
    restore_stream, serve_streams, skip_unread, unstream,
};
pub(crate) use self::removal::{
    evict_from_stream, expire_stream, extract_from_streams, next_unchecked_reader, record_loss,
};
pub use self::stream::StreamNotice;
pub(crate) use self::stream::{
    Readers, StreamLoss, Streams, index_reader, index_streams, interleave, next_in, recount_streams,
};
use crate::collections::{Owned, owner};

owner!(ByStreams);
