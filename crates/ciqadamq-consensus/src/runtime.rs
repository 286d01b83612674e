//! Everything that differs between two runs on the same input: random numbers, ticks, threads and the disk's speed.
//!
//! The feature `simulation` takes control of these. Monotonic time comes from tokio, which can simulate it.

use std::time::Duration;
use std::{io, panic, thread};

use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, Sleep, sleep_until};

#[cfg(feature = "simulation")]
use crate::simulation;
#[cfg(feature = "simulation")]
pub use crate::simulation::{RaftRuntime, inherit};

/// Starts openraft's tasks.
#[cfg(not(feature = "simulation"))]
pub type RaftRuntime = openraft::TokioRuntime;

/// A protection against a faulty node. The simulation turns each off to show that it would notice its absence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

/// The next tick of this period, which [`ciqadamq_os::ticks`] aligns with those of the other periodic tasks.
pub fn next_tick(period: Duration) -> Instant {
    #[cfg(feature = "simulation")]
    if simulation::is_running() {
        return Instant::now() + period;
    }
    ciqadamq_os::ticks::next_tick(period)
}

/// Waits for the [`next_tick`].
pub fn sleep_to_tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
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

/// Runs long CPU work so that it gives way to the threads that serve clients, and blocks until it is done.
///
/// The work gets a thread of its own, because a thread cannot raise its priority again. It must take no lock that
/// those threads wait for.
pub fn with_low_priority<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    #[cfg(feature = "simulation")]
    if simulation::is_running() {
        return work();
    }
    let lowered = || {
        // Only Linux has a priority for each thread. Beside one busy thread, this one still gets a quarter of a core.
        // If the call fails, the work merely keeps its priority.
        #[cfg(target_os = "linux")]
        rustix::process::nice(5).ok();
        work()
    };
    thread::scope(|scope| {
        let worker = thread::Builder::new().name("background".into()).spawn_scoped(scope, lowered)?;
        worker.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
    })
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    #[test]
    fn only_the_work_has_a_lower_priority() {
        let niceness = || getpriority_process(None).map_err(Into::into);
        let before = niceness().unwrap();
        assert_eq!(super::with_low_priority(niceness).unwrap(), (before + 5).min(19));
        assert_eq!(niceness().unwrap(), before);
    }
}
