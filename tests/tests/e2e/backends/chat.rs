//! What a chat backend needs: presence, push events, long retention and the example.

mod aliases;
mod crowd;
#[cfg(unix)]
mod example;
mod phones;
mod presence;
mod push;
mod receipts;
mod retention;
