//! The process's limits of memory and open files, and the connections that they allow.
//!
//! The limits belong to the process, so its [`Usage`] is global. The launcher measures it, and every listener asks
//! [`admit`]. This crate is internal, and its API may change in any release.

pub mod files;
pub mod memory;

use parking_lot::RwLock;
use tokio::net::TcpStream;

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
    /// There is no memory for a further connection.
    pub refuses_clients: bool,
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
/// A lack of memory refuses only clients, because an operator needs the APIs to free it.
pub fn admit(socket: &TcpStream, caller: Caller) -> Result<(), Shortage> {
    if files::is_reserved(socket, caller) {
        Err(Shortage::OpenFiles)
    } else if caller == Caller::Client && Usage::current().refuses_clients {
        Err(Shortage::Memory)
    } else {
        Ok(())
    }
}
