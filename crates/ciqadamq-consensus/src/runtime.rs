//! Everything that differs between two runs on the same input: random numbers, threads and the disk's speed.
//!
//! The feature `simulation` takes control of these. Monotonic time comes from tokio, which can simulate it.

use std::io;

use tokio::task::{JoinError, JoinHandle};

#[cfg(feature = "simulation")]
use crate::simulation;
#[cfg(feature = "simulation")]
pub use crate::simulation::{RaftRuntime, inherit};

/// Starts openraft's tasks.
#[cfg(not(feature = "simulation"))]
pub type RaftRuntime = openraft::TokioRuntime;

/// A protection against a faulty node. The simulation turns each off to show that it would notice its absence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Safeguard {
    /// A node that may have forgotten entries withholds its vote.
    WithheldVote,
    /// An append that conflicts with a committed entry is a divergence.
    ConflictCheck,
    /// Replicas compare their digests.
    Digests,
    /// Entries carry the log time instead of the leader's wall clock.
    LogTime,
    /// Only the current leader can ask a node to campaign.
    CampaignSender,
    /// A leader that has seen its own vote of a later term starts its raft again.
    StaleLeaderRestart,
    /// A node that cannot serve leaves the leadership to the others.
    Eligibility,
    /// A node gives up a leader that commits none of its proposals.
    Watchdog,
}

impl Safeguard {
    /// Always `true` outside the simulation.
    pub fn is_on(self) -> bool {
        #[cfg(feature = "simulation")]
        return !simulation::is_off(self);
        #[cfg(not(feature = "simulation"))]
        true
    }
}

/// A random number.
pub fn random() -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(number) = simulation::random() {
        return number;
    }
    rand::random()
}

/// Runs a sync of a file or a directory.
pub fn sync(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    #[cfg(feature = "simulation")]
    if simulation::is_running() {
        return Ok(());
    }
    sync()
}

/// Runs disk or CPU work off the async threads. The work continues if the caller is cancelled.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if simulation::is_running() {
        return Ok(simulation::run_blocking(work).await);
    }
    tokio::task::spawn_blocking(work).await
}

/// The same for work that can fail. A panic is an error too.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Waits for the result of another thread. No simulated time passes meanwhile.
pub async fn from_thread<T>(result: impl Future<Output = T>) -> T {
    #[cfg(feature = "simulation")]
    if simulation::is_running() {
        return futures::executor::block_on(tokio::task::unconstrained(result));
    }
    result.await
}

/// Starts a task of this process.
pub fn spawn<F: Future<Output: Send> + Send + 'static>(task: F) -> JoinHandle<F::Output> {
    tokio::spawn(inherit(task))
}

/// Makes a future part of this process, so that the simulation can pause it.
#[cfg(not(feature = "simulation"))]
pub fn inherit<F: Future>(task: F) -> F {
    task
}
