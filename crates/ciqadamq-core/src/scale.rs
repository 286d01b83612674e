//! Fits the fixed limits of queues and caches to a small node.

/// A node with this much memory has every fixed limit in full.
const FULL_SIZE_BYTES: u64 = 1 << 30;
/// No limit shrinks to less than itself divided by this.
const DIVISOR_MAX: u64 = 16;

/// Shrinks a fixed limit in proportion to a memory limit below 1 GiB. With 256 MiB, a queue of 64 MiB thus gets 16 MiB.
///
/// The fixed limits would otherwise add up to several times the memory of such a node. A `memory_bytes` of 0 is no limit.
pub fn scaled_limit(limit_bytes: usize, memory_bytes: u64) -> usize {
    if memory_bytes == 0 {
        return limit_bytes;
    }
    let memory_bytes = memory_bytes.clamp(FULL_SIZE_BYTES / DIVISOR_MAX, FULL_SIZE_BYTES);
    (limit_bytes as u64 * memory_bytes / FULL_SIZE_BYTES) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_shrinks_only_below_a_gibibyte_and_never_to_nothing() {
        let mebibytes = [0, 1, 256 << 20, 1 << 30, u64::MAX].map(|memory| scaled_limit(64 << 20, memory) >> 20);
        assert_eq!(mebibytes, [64, 4, 16, 64, 64]);
    }
}
