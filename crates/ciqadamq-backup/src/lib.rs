#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod age;
pub mod archive;
pub mod await_key;
pub mod protocol;
mod service;
pub mod user_file;

pub use age::BackupAge;
pub use service::{BackupDeps, BackupService};
