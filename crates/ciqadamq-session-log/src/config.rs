//! Settings and dependencies of the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use ciqadamq_core::{ClusterPart, InternalServices, NodeId, Peers, UserDirectory};
use ciqadamq_session_state::{
    AccountPolicy, BackendPolicy, ClusterSettings, DeliveryPolicy, LATEST_VERSION, Limits, Millis, Policy,
};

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

/// Settings of a [`crate::SessionLog`].
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// This node.
    pub node: NodeId,
    /// Whether [`crate::SessionLog::start`] gets [`ClusterDeps`].
    pub is_clustered: bool,
    /// The directory. It and any missing parents are created with mode 0700.
    pub path: PathBuf,
    /// Where an entry is when it is applied.
    pub durability: Durability,
    /// The time between syncs of entries that did not wait for one. Not 0.
    pub flush_every: Duration,
    /// The log growth that triggers a checkpoint, unless the encoded state is larger. At least 65,536.
    pub checkpoint_bytes: u64,
    /// The limits that this node writes into each entry while it leads.
    pub limits: Limits,
    /// Less free space than this is a [`crate::Fault::DiskFull`].
    pub reserve_bytes: u64,
    /// A log that is almost idle for this long takes an early checkpoint to free memory and disk space.
    pub idle_after: Duration,
    /// Injects faults in tests.
    pub disk_hook: Option<Arc<dyn DiskHook>>,
}

impl LogConfig {
    /// The defaults for a single node.
    pub fn new(node: NodeId, path: PathBuf, limits: Limits) -> Self {
        Self {
            node,
            is_clustered: false,
            path,
            durability: Durability::Fsync,
            flush_every: Duration::from_secs(1),
            checkpoint_bytes: 64 << 20,
            limits,
            reserve_bytes: 64 << 20,
            idle_after: Duration::from_secs(3),
            disk_hook: None,
        }
    }
}

/// Reads Unix time in milliseconds.
pub type WallClock = Arc<dyn Fn() -> Millis + Send + Sync>;

/// Further settings, for [`crate::SessionLog::open_with`].
#[derive(Clone)]
#[non_exhaustive]
pub struct LogOptions {
    /// The cluster stays at this version or below while this node is a member. It does not undo an upgrade.
    pub version_max: u16,
    /// This node is the only member of its cluster, so a damaged store cannot be replaced by another node's copy.
    pub is_only_member: bool,
    /// The system's clock, except in tests.
    pub wall_clock: WallClock,
    /// The policy that this node writes into the log while it leads, if another one is in force.
    pub policy: Policy,
    /// The delivery policy. It is written like [`Self::policy`], from cluster version 4 on.
    pub delivery_policy: DeliveryPolicy,
    /// The time after which the checksums of a payload file are verified again.
    pub scrub_every: Duration,
    /// The policy for accounts. It is written like [`Self::policy`], from cluster version 5 on.
    pub account_policy: AccountPolicy,
    /// The policy for the backend's queues. It is written like [`Self::policy`], from cluster version 6 on.
    pub backend_policy: BackendPolicy,
    /// The memory limit of the process. Below 1 GiB, new payloads are moved to files sooner.
    pub memory_bytes: u64,
    /// The bytes of a message or session leave the store's files within this time after it has ended. The health
    /// condition `session-erasure` says if the node cannot keep that. With zero, only sizes decide when they leave.
    pub erase_within: Duration,
    /// The settings that this node writes into the log while it leads. They replace the four policies above.
    pub settings: Option<ClusterSettings>,
}

/// The settings that a node writes into the log while it leads.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Policies {
    /// See [`LogOptions::policy`].
    pub policy: Policy,
    /// See [`LogOptions::delivery_policy`].
    pub delivery: DeliveryPolicy,
    /// See [`LogOptions::account_policy`].
    pub accounts: AccountPolicy,
    /// See [`LogOptions::backend_policy`].
    pub backend: BackendPolicy,
}

impl Policies {
    pub(crate) fn of(settings: &ClusterSettings) -> Self {
        let (policy, delivery, accounts, backend) = settings.into();
        Self { policy, delivery, accounts, backend }
    }

    pub(crate) fn apply_to(self, settings: &mut ClusterSettings) {
        settings.set_parts((self.policy, self.delivery, self.accounts, self.backend));
    }
}

impl LogOptions {
    pub(crate) fn cluster_settings(&self) -> ClusterSettings {
        let of_policies =
            || (self.policy.clone(), self.delivery_policy, self.account_policy, self.backend_policy).into();
        self.settings.clone().unwrap_or_else(of_policies)
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        let wall_clock = Arc::new(|| millis(UNIX_EPOCH.elapsed().unwrap_or_default()));
        Self {
            version_max: LATEST_VERSION,
            is_only_member: false,
            wall_clock,
            policy: Policy::default(),
            delivery_policy: DeliveryPolicy::default(),
            scrub_every: Duration::from_secs(6 * 3600),
            account_policy: AccountPolicy::default(),
            backend_policy: BackendPolicy::default(),
            memory_bytes: u64::MAX,
            erase_within: Duration::ZERO,
            settings: None,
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
