//! What survives the end of the process, what a full store drops, and backups.

#[cfg(unix)]
mod await_restore;
#[cfg(unix)]
mod backup;
#[cfg(target_os = "linux")]
mod backup_age;
#[cfg(target_os = "linux")]
mod capacity;
mod commits;
mod crash;
#[cfg(unix)]
mod data_directory;
mod disk;
mod durable;
#[cfg(unix)]
mod restored_exchanges;
mod size;
#[cfg(unix)]
mod store;
