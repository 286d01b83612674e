//! One pool limits the memory of all messages on their way in.

mod alarm;
mod archive;
mod chat;
mod jobs;
mod loads;
mod requests;
mod senders;
mod site;

const MIB: u64 = 1 << 20;
