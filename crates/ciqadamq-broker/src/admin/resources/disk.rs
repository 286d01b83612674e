//! Warns of a disk that is running out of space, before the session store refuses messages.

use ciqadamq_core::{Condition, Health};
use ciqadamq_session_log::{Durability, LogConfig};

const CONDITION: &str = "disk-low";
/// The free space below which a node warns, unless its store is small.
const LOW_BYTES: u64 = 1 << 30;
/// Twice the store's reserve. The smallest disk that `init` accepts keeps 200 MiB free.
const LOW_BYTES_MIN: u64 = 128 << 20;

pub(super) fn report(health: &Health, free_bytes: u64, store: &LogConfig) {
    let low_bytes = match store.durability {
        Durability::Memory => LOW_BYTES_MIN,
        Durability::Fsync | Durability::Interval => low_bytes(store.limits.store_bytes),
    };
    if free_bytes < low_bytes {
        let text = format!("the disk of the data directory has less than {} MiB free", low_bytes >> 20);
        health.set(CONDITION, Condition::Degraded(text));
    } else {
        health.remove(CONDITION);
    }
}

/// A store that was sized for its disk has a limit of about a fifth of it, and leaves another fifth free when it is
/// full. Half of that limit is therefore free on every such site, however small its disk is.
fn low_bytes(store_bytes_max: u64) -> u64 {
    match store_bytes_max {
        0 => LOW_BYTES,
        limit => (limit / 2).clamp(LOW_BYTES_MIN, LOW_BYTES),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_a_gibibyte_or_half_of_a_small_store() {
        let low_mib = |store_mib: u64| low_bytes(store_mib << 20) >> 20;
        assert_eq!([0, 10, 152, 1000, 2048, 500_000].map(low_mib), [1024, 128, 128, 500, 1024, 1024]);
    }
}
