//! The replica's digests at recent indexes, for comparison with nodes that have applied fewer entries.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// The number of digests that are kept. A node that is further behind compares the digests itself, once it has reached
/// the other node's index.
const KEPT_MAX: usize = 4096;

/// [`ciqadamq_session_state::State::digest`] at one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) index: u64,
    pub(crate) value: u64,
}

#[derive(Default)]
pub(crate) struct Digests(VecDeque<Digest>);

impl Digests {
    pub(crate) fn push(&mut self, digest: Digest) {
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(digest);
    }

    pub(crate) fn last(&self) -> Option<Digest> {
        self.0.back().copied()
    }

    pub(crate) fn at(&self, index: u64) -> Option<Digest> {
        self.0.get(self.0.binary_search_by_key(&index, |digest| digest.index).ok()?).copied()
    }
}
