//! A set of positions in a routing key, as bits.

const BITS: usize = u64::BITS as usize;

#[derive(Default)]
pub(super) struct Positions(Vec<u64>);

impl Positions {
    pub(super) fn only(position: usize) -> Self {
        let mut set = Self::default();
        set.insert(position);
        set
    }

    /// All positions from `first` to `last`, both included.
    pub(super) fn between(first: usize, last: usize) -> Self {
        let mut blocks = vec![u64::MAX; last / BITS + 1];
        blocks[..first / BITS].fill(0);
        blocks[first / BITS] &= u64::MAX << (first % BITS);
        Self(blocks).up_to(last)
    }

    pub(super) fn insert(&mut self, position: usize) {
        self.0.resize(self.0.len().max(position / BITS + 1), 0);
        self.0[position / BITS] |= 1 << (position % BITS);
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|block| block.count_ones() as usize).sum()
    }

    pub(super) fn first(&self) -> Option<usize> {
        let at = self.0.iter().position(|block| *block != 0)?;
        Some(at * BITS + self.0[at].trailing_zeros() as usize)
    }

    pub(super) fn contains(&self, position: usize) -> bool {
        self.0.get(position / BITS).is_some_and(|block| block >> (position % BITS) & 1 == 1)
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(own, other)| own & other).collect())
    }

    /// Each position plus one, as far as that is at most `last`.
    pub(super) fn advance(&self, last: usize) -> Self {
        let lower = [0].iter().chain(&self.0);
        let blocks = self.0.iter().chain(&[0]).zip(lower).map(|(block, lower)| block << 1 | lower >> (BITS - 1));
        Self(blocks.collect()).up_to(last)
    }

    fn up_to(mut self, last: usize) -> Self {
        self.0.truncate(last / BITS + 1);
        if let Some(block) = self.0.get_mut(last / BITS) {
            *block &= u64::MAX >> (BITS - 1 - last % BITS);
        }
        self
    }
}
