//! Runs simulations, one for each seed.

use std::cell::Cell;
use std::io;
use std::num::ParseIntError;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::runtime::Builder;

use super::Safeguard;

thread_local!(static HAS_PANICKED: Cell<bool> = const { Cell::new(false) });

/// Runs one simulation on this thread. Also returns whether one of its tasks has panicked, which tokio would hide.
pub fn run<T>(seed: u64, off: &[Safeguard], simulation: impl Future<Output = T>) -> io::Result<(T, bool)> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            HAS_PANICKED.set(true);
            report(info);
        }));
    });
    super::start(seed, off);
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    seed_scheduler(&mut builder, seed)?;
    let outcome = builder.build()?.block_on(simulation);
    Ok((outcome, HAS_PANICKED.take()))
}

/// tokio picks at random the branch of a `select!`, and the order in which the receivers of a `watch` channel wake.
#[allow(unexpected_cfgs, reason = "tokio offers the seed only under this flag")]
fn seed_scheduler(builder: &mut Builder, seed: u64) -> io::Result<()> {
    #[cfg(tokio_unstable)]
    {
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
        Ok(())
    }
    #[cfg(not(tokio_unstable))]
    {
        let _ = (builder, seed);
        Err(io::Error::other("a simulation needs `--cfg tokio_unstable`; run `cargo xtask simulate`"))
    }
}

/// Tries seeds on all processors, and returns the failures that `check` describes.
///
/// `SIM_SEED` is the first seed. `SIM_SEEDS` is their number, which is otherwise 1 with a first seed and `count` without.
pub fn try_seeds(count: u64, check: impl Fn(u64) -> Option<String> + Sync) -> Result<Vec<String>, ParseIntError> {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>()).transpose();
    let first = setting("SIM_SEED")?;
    let count = setting("SIM_SEEDS")?.unwrap_or(if first.is_some() { 1 } else { count });
    let next = AtomicU64::new(first.unwrap_or(0));
    let end = first.unwrap_or(0) + count;
    let failures = Mutex::new(Vec::new());
    let work = || {
        for seed in std::iter::repeat_with(|| next.fetch_add(1, SeqCst)).take_while(|seed| *seed < end) {
            if let Some(failure) = check(seed) {
                failures.lock().push(format!("SIM_SEED={seed}: {failure}"));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    Ok(failures.into_inner())
}
