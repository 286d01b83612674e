//! The events under `$events`.

mod admission;
mod allowed;
mod losses;
mod presence;
mod push;
mod unread;
