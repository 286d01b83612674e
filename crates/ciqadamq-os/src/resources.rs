//! The process's limits of memory and open files, and the connections that they allow.
//!
//! The limits belong to the process, so its [`Usage`] is global. The launcher measures it, and every listener asks
//! [`admit`].

pub mod files;
pub mod memory;

use parking_lot::RwLock;
use tokio::net::TcpStream;

/// Password hashes may fill the memory up to here. That is below the level at which trusted logins are refused.
pub const HASH_TO_PERCENT: u64 = 96;

static USAGE: RwLock<Option<Usage>> = RwLock::new(None);

/// One measurement of the process. A figure that the system does not give is 0.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// The memory that counts against the limit; see [`memory::Limits::used_bytes`].
    pub memory_bytes: u64,
    /// The lowest limit of the configuration, the cgroup and the machine.
    pub memory_bytes_max: u64,
    /// Publishers are paused for lack of memory.
    pub has_memory_alarm: bool,
    /// The remaining memory is kept for the connections of trusted logins.
    pub refuses_untrusted: bool,
    /// The memory is nearly used up, so even a trusted login gets no connection.
    pub is_memory_exhausted: bool,
    /// Messages or requests wait for room in the memory pool.
    pub has_waiting_senders: bool,
    /// The open file descriptors.
    pub open_files: u64,
    /// The limit of open file descriptors.
    pub open_files_max: u64,
    /// The free space for the session store.
    pub disk_free_bytes: u64,
    /// The store refuses messages with less free space than this.
    pub disk_reserve_bytes: u64,
}

impl Usage {
    /// The latest measurement.
    pub fn current() -> Self {
        USAGE.read().unwrap_or_default()
    }

    /// Makes this the latest measurement.
    pub fn publish(self) {
        *USAGE.write() = Some(self);
    }

    /// Whether password hashes may take this much more memory. Without a known limit, they may.
    pub fn has_room_for_hashes(&self, bytes: u64) -> bool {
        let allowed = self.memory_bytes_max / 100 * HASH_TO_PERCENT;
        self.memory_bytes_max == 0 || self.memory_bytes.saturating_add(bytes) < allowed
    }

    /// Whether only the reserve of open files is left.
    pub fn has_file_alarm(&self) -> bool {
        self.open_files > 0 && self.open_files >= files::allowed(self.open_files_max, Caller::Client)
    }

    /// Whether the disk is below the store's reserve.
    pub fn has_disk_alarm(&self) -> bool {
        self.disk_free_bytes < self.disk_reserve_bytes
    }
}

/// The kinds of callers, in the order in which they are refused when open files run short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// An MQTT or AMQP client.
    Client,
    /// A client of RabbitMQ's management API.
    Management,
    /// A client of the REST API, which may be another node.
    Api,
    /// Another node.
    Node,
}

/// The resource whose shortage causes a connection to be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// The remaining files are reserved.
    OpenFiles,
    /// The memory is nearly used up.
    Memory,
}

/// Decides whether a socket that has just been accepted may stay open.
///
/// A lack of memory refuses only clients, because an operator needs the APIs to free it. A socket does not show whether
/// its login will be trusted, so the login checks [`Usage::refuses_untrusted`].
pub fn admit(socket: &TcpStream, caller: Caller) -> Result<(), Shortage> {
    if files::is_reserved(socket, caller) {
        Err(Shortage::OpenFiles)
    } else if caller == Caller::Client && Usage::current().is_memory_exhausted {
        Err(Shortage::Memory)
    } else {
        Ok(())
    }
}
