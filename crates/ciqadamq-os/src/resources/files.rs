//! The limit of open files, and the reserve that connections leave to the stores and the cluster.

use std::fs;

use tokio::net::TcpStream;

use crate::resources::Caller;

const RESERVE_MIN: u64 = 160;
const RESERVE_MAX: u64 = 512;

/// The limits of this process.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The limit in force.
    pub soft: u64,
    /// The process may raise its limit to this.
    pub hard: u64,
}

/// `None` on a system without such limits.
pub fn limits() -> Option<Limits> {
    #[cfg(unix)]
    if let Ok((soft, hard)) = rlimit::Resource::NOFILE.get() {
        return Some(Limits { soft, hard });
    }
    None
}

/// The number of open files at which the process refuses this caller.
pub fn allowed(limit: u64, caller: Caller) -> u64 {
    let reserve = (limit / 16).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 2);
    let eighths_kept: u64 = match caller {
        Caller::Client => 8,
        Caller::Management => 7,
        Caller::Api => 4,
        Caller::Node => 3,
    };
    limit - reserve * eighths_kept / 8
}

/// Counts the open files. Linux 6.2 and later report the count as the size of `/proc/self/fd`. Other systems need a
/// listing, whose time grows with the number of files.
pub fn count() -> Option<u64> {
    let counted = fs::metadata("/proc/self/fd").ok().map(|dir| dir.len()).filter(|count| *count > 0);
    counted.or_else(|| Some(fs::read_dir("/dev/fd").ok()?.count() as u64))
}

/// A new descriptor has the lowest free number (POSIX, "File Descriptor Allocation"). Refusing the highest numbers
/// therefore keeps a reserve without counting, whichever part of the process has opened the others.
#[cfg(unix)]
pub(crate) fn is_reserved(socket: &TcpStream, caller: Caller) -> bool {
    let number = std::os::fd::AsRawFd::as_raw_fd(socket) as u64;
    limits().is_some_and(|limits| number >= allowed(limits.soft, caller))
}

#[cfg(not(unix))]
pub(crate) fn is_reserved(_: &TcpStream, _: Caller) -> bool {
    false
}
