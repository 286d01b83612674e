//! End-to-end tests. Each runs one scenario against the real binary on free ports.
//!
//! Each module is a subject, and names it in its first line.
#![allow(clippy::unwrap_used)]

mod access;
mod admin;
mod backends;
mod clustering;
mod deploying;
mod interop;
mod logins;
mod messaging;
mod migrations;
mod overload;
mod process;
mod storage;
mod vaults;
