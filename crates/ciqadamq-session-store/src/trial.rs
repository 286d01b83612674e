//! Injects disk failures for tests.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

struct Plan {
    dir: PathBuf,
    /// The number of writes and syncs before the failure.
    left: usize,
    /// All later ones fail too.
    is_lasting: bool,
    has_failed: bool,
}

static PLANS: Mutex<Vec<Plan>> = Mutex::new(Vec::new());

/// Lets `left` more writes and syncs in this directory succeed. Then the next one fails, or all if `is_lasting`.
#[cfg(feature = "compat")]
pub(crate) fn fail_after(dir: &Path, left: usize, is_lasting: bool) {
    PLANS.lock().push(Plan { dir: dir.to_owned(), left, is_lasting, has_failed: false });
}

/// Ends the failures, and returns whether one occurred.
#[cfg(feature = "compat")]
pub(crate) fn heal(dir: &Path) -> bool {
    let mut plans = PLANS.lock();
    let at = plans.iter().position(|plan| plan.dir == dir).expect("it was planned");
    plans.swap_remove(at).has_failed
}

/// Call this before each write or sync. It fails as planned.
pub(crate) fn step(path: &Path) -> io::Result<()> {
    let mut plans = PLANS.lock();
    let Some(plan) = plans.iter_mut().find(|plan| path.starts_with(&plan.dir)) else { return Ok(()) };
    if plan.left > 0 {
        plan.left -= 1;
        return Ok(());
    }
    if plan.has_failed && !plan.is_lasting {
        return Ok(());
    }
    plan.has_failed = true;
    Err(io::ErrorKind::StorageFull.into())
}
