//! A small generator with a seed: the same numbers on every machine.

use std::time::Duration;

/// Reads a number from an environment variable, if it is set.
pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// SplitMix64.
#[derive(Debug)]
pub struct Random(u64);

impl Random {
    /// Takes the seed from `CIQADAMQ_SEED`, or else the process id, and prints it.
    pub fn from_env() -> Self {
        let seed = env_number("CIQADAMQ_SEED").unwrap_or_else(|| std::process::id().into());
        println!("seed {seed}");
        Self(seed)
    }

    /// Starts from this seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number in `0..end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// One of the items, of which there must be some.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    /// The items in a random order.
    pub fn shuffled<T>(&mut self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items: Vec<_> = items.into_iter().collect();
        items.sort_by_cached_key(|_| self.next());
        items
    }

    /// Derives a generator for another thread.
    pub fn fork(&mut self) -> Self {
        Self(self.next())
    }

    /// At least `from` and less than `to` milliseconds.
    pub fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.below(to - from))
    }
}
