//! The batches that a leader has received in its current reign.
//!
//! A proposer that got no response asks the leader about its batch. If the batch has not arrived, the leader bans it,
//! and the proposer can retry at once with a new id. Batches from an earlier reign or process are not remembered. They
//! may be in the log, so the leader never reports them as missing.

use std::collections::{HashSet, VecDeque};

use super::types::{BatchId, Reign};

/// The number of batches to remember. Older ones were resolved long ago.
const REMEMBERED: usize = 8192;

#[derive(Default)]
pub(crate) struct Proposed {
    /// The last reign that began before this process did.
    before: Option<Reign>,
    /// The reign that `known` belongs to.
    reign: Option<Reign>,
    known: HashSet<BatchId>,
    order: VecDeque<BatchId>,
}

impl Proposed {
    /// An empty set. `before` is the reign at the start of this process.
    pub(crate) fn since(before: Option<Reign>) -> Self {
        Self { before, ..Self::default() }
    }

    /// Records a batch. Returns `false` if it must not enter the log: it is a duplicate, is banned, or its reign is
    /// over.
    pub(crate) fn admit(&mut self, reign: Reign, id: BatchId) -> bool {
        if self.before.is_some_and(|before| reign <= before) {
            return false;
        }
        match self.reign {
            Some(present) if reign < present => return false,
            Some(present) if reign == present => {}
            // Forget the earlier reign, whose batches can no longer take effect.
            _ => *self = Self { before: self.before, reign: Some(reign), ..Self::default() },
        }
        if !self.known.insert(id) {
            return false;
        }
        self.order.push_back(id);
        if self.order.len() > REMEMBERED
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }

    /// Bans a batch that has not arrived. Returns `false` if it has arrived or may have.
    pub(crate) fn ban(&mut self, reign: Reign, id: BatchId) -> bool {
        // Admitting a batch without appending it makes any later copy a duplicate.
        self.admit(reign, id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Reign = Reign { term: 1, leader: 1 };
    const SECOND: Reign = Reign { term: 2, leader: 1 };

    fn id(count: u64) -> BatchId {
        BatchId { proposer: 9, count }
    }

    #[test]
    fn a_batch_is_admitted_once_and_not_after_a_ban() {
        let mut proposed = Proposed::default();
        assert!(proposed.admit(FIRST, id(1)));
        assert!(!proposed.admit(FIRST, id(1)), "twice");
        assert!(!proposed.ban(FIRST, id(1)), "it has come");
        assert!(proposed.ban(FIRST, id(2)), "it has not");
        assert!(!proposed.admit(FIRST, id(2)), "it comes too late");
        assert!(proposed.admit(SECOND, id(2)));
    }

    #[test]
    fn a_batch_of_an_earlier_reign_or_process_is_never_reported_missing() {
        let mut proposed = Proposed::since(Some(FIRST));
        assert!(!proposed.ban(FIRST, id(0)), "it may have come before");
        assert!(proposed.admit(SECOND, id(2)));
        assert!(!proposed.ban(FIRST, id(3)) && !proposed.admit(FIRST, id(4)));
        assert!(!proposed.ban(SECOND, id(2)), "the present reign is still remembered");
        assert!(proposed.ban(SECOND, id(5)));
    }

    #[test]
    fn memory_is_bounded() {
        let mut proposed = Proposed::default();
        for count in 0..20_000 {
            assert!(proposed.admit(FIRST, id(count)));
        }
        assert_eq!((proposed.known.len(), proposed.order.len()), (REMEMBERED, REMEMBERED));
    }
}
