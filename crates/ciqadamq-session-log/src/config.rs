//! Settings and dependencies of the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use ciqadamq_core::{ClusterPart, InternalServices, NodeId, Peers, UserDirectory};
use ciqadamq_session_state::{ClusterSettings, LATEST_VERSION, Limits, Millis};

use crate::clock::millis;

/// Where an entry is when it is applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// The entry is synced to the disk, if its batch asks for that.
    #[default]
    Fsync,
    /// The entry is written, but not synced. A power cut loses the last `flush_every`. A cluster treats this as
    /// `Fsync`.
    Interval,
    /// The entry is only in memory. The log touches no file.
    Memory,
}

/// Reads Unix time in milliseconds.
pub(crate) type WallClock = Arc<dyn Fn() -> Millis + Send + Sync>;

/// Settings of a [`crate::SessionLog`].
#[derive(Clone)]
pub struct LogConfig {
    /// This node.
    pub node: NodeId,
    /// Whether [`crate::SessionLog::start`] gets [`ClusterDeps`].
    pub is_clustered: bool,
    /// This node is the only member of its cluster, so a damaged store cannot be replaced by another node's copy.
    pub is_only_member: bool,
    /// The cluster stays at this version or below while this node is a member. It does not undo an upgrade.
    pub version_max: u16,
    /// The directory. It and any missing parents are created with mode 0700.
    pub path: PathBuf,
    /// Where an entry is when it is applied.
    pub durability: Durability,
    /// The time between syncs of entries that did not wait for one. Not 0.
    pub flush_every: Duration,
    /// The log growth that triggers a checkpoint, unless the encoded state is larger. At least 65,536.
    pub checkpoint_bytes: u64,
    /// The limits that this node wants while it leads. See [`ciqadamq_session_state::State::next_limits`].
    pub limits: Limits,
    /// Whether the leader derives a limit of the state's memory if `limits` has none.
    pub derives_memory_limit: bool,
    /// Whether the number of idempotency keys follows the limit of the state's memory, whatever `settings` has.
    pub derives_idempotency_keys: bool,
    /// The first value of [`crate::SessionLog::settings`], which a reload can change.
    pub settings: ClusterSettings,
    /// The memory limit of the process. The limits of the log's queues and of its payloads in memory follow it.
    pub memory_bytes: u64,
    /// Less free space than this is a [`crate::Fault::DiskFull`].
    pub reserve_bytes: u64,
    /// A log that is almost idle for this long takes an early checkpoint to free memory and disk space.
    pub idle_after: Duration,
    /// The time after which the checksums of a payload file are verified again.
    pub scrub_every: Duration,
    /// The bytes of a message or session leave the store's files within this time after it has ended. The health
    /// condition `session-erasure` says if the node cannot keep that. With zero, only sizes decide when they leave.
    pub erase_within: Duration,
    /// If no voter has run for longer than this when a majority starts, the log reports a
    /// [`crate::SessionLog::rewind`], because the disks may be older copies. Zero turns that off.
    pub long_stop: Duration,
    /// The system's clock, except in tests.
    pub wall_clock: WallClock,
    /// Injects faults in tests.
    pub disk_hook: Option<Arc<dyn DiskHook>>,
}

impl LogConfig {
    /// The defaults for a single node.
    pub fn new(node: NodeId, path: PathBuf, limits: Limits) -> Self {
        Self {
            node,
            is_clustered: false,
            is_only_member: false,
            version_max: LATEST_VERSION,
            path,
            durability: Durability::Fsync,
            flush_every: Duration::from_secs(1),
            checkpoint_bytes: 64 << 20,
            limits,
            derives_memory_limit: false,
            derives_idempotency_keys: false,
            settings: ClusterSettings::default(),
            memory_bytes: u64::MAX,
            reserve_bytes: 64 << 20,
            idle_after: Duration::from_secs(3),
            scrub_every: Duration::from_secs(6 * 3600),
            erase_within: Duration::ZERO,
            long_stop: Duration::ZERO,
            wall_clock: Arc::new(|| millis(UNIX_EPOCH.elapsed().unwrap_or_default())),
            disk_hook: None,
        }
    }
}

/// Observes, delays or fails disk operations.
pub trait DiskHook: fmt::Debug + Send + Sync {
    /// Runs before each `create`, `write`, `sync`, `rename` and `remove`. An error fails the operation.
    fn before(&self, operation: &str, path: &Path) -> io::Result<()>;

    /// Runs before each read of a file. An error fails the read.
    fn before_read(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    /// The free space of the store with this directory. With `None` the file system is asked.
    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }
}

/// The parts of a cluster node that the log uses.
#[derive(Clone)]
pub struct ClusterDeps {
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The internal services, to which the log adds the service `sessions`.
    pub services: Arc<InternalServices>,
    /// The user directory's raft. The log's membership follows its voters.
    pub users: Arc<dyn ClusterPart>,
    /// Confirms that those voters are current.
    pub directory: Arc<dyn UserDirectory>,
}
