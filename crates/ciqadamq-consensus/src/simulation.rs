//! Makes all logs on one thread deterministic. Use it with a single-threaded tokio runtime whose clock is paused.

mod network;
mod process;
mod seeds;

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

pub use self::network::{Network, RecordedCall};
pub use self::process::{Process, RaftRuntime, inherit};
pub use self::seeds::{run, try_seeds};
pub use crate::runtime::Safeguard;

thread_local!(static CONTROL: RefCell<Option<Control>> = const { RefCell::new(None) });

struct Control {
    random: SmallRng,
    off: Vec<Safeguard>,
    /// The simulated time of the disk operations of the running work.
    disk_time: Duration,
    /// The time of work off the async threads that spends none on a disk.
    work_time: Duration,
}

/// Starts a simulation on this thread. Files are then written, but not synced.
pub fn start(seed: u64, off: &[Safeguard]) {
    let (disk_time, work_time) = Default::default();
    CONTROL.set(Some(Control { random: SmallRng::seed_from_u64(seed), off: off.to_vec(), disk_time, work_time }));
}

/// Makes work off the async threads take this long, unless it spends time on a disk.
pub fn slow_down_work(time: Duration) {
    with(|control| control.work_time = time);
}

/// Makes the current disk operation take this long. Call it from a disk hook.
pub fn spend(time: Duration) {
    with(|control| control.disk_time += time);
}

/// A number for the test's own choices.
pub fn number(range: Range<u64>) -> u64 {
    with(|control| control.random.random_range(range.clone())).unwrap_or(range.start)
}

/// A time within this range of milliseconds.
pub fn duration(millis: Range<u64>) -> Duration {
    Duration::from_millis(number(millis))
}

pub(crate) fn is_running() -> bool {
    with(|_| ()).is_some()
}

pub(crate) fn is_off(safeguard: Safeguard) -> bool {
    with(|control| control.off.contains(&safeguard)) == Some(true)
}

pub(crate) fn random() -> Option<u64> {
    with(|control| control.random.random())
}

/// Does the work at once, and returns its result after the time that its disk operations have spent.
pub(crate) async fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    with(|control| control.disk_time = Duration::ZERO);
    let result = work();
    let time = with(|control| if control.disk_time.is_zero() { control.work_time } else { control.disk_time });
    match time.filter(|time| !time.is_zero()) {
        Some(time) => tokio::time::sleep(time).await,
        None => tokio::task::yield_now().await,
    }
    result
}

fn with<T>(f: impl FnOnce(&mut Control) -> T) -> Option<T> {
    CONTROL.with_borrow_mut(|control| control.as_mut().map(f))
}
