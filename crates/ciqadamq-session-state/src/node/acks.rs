//! The acknowledgements that one connection has collected for its next proposal.

use crate::Ack;

/// By window position, in ascending order, as the proposal carries them. A client acknowledges in that order as a rule,
/// and a batch has few acknowledgements of one client, so a list costs less than a tree.
#[derive(Debug, Default)]
pub(super) struct Acks(Vec<(u64, Ack)>);

impl Acks {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: u64) -> bool {
        self.find(position).is_ok()
    }

    /// Of two acknowledgements for one message, the one for the later step of its exchange is kept.
    pub(super) fn add(&mut self, position: u64, ack: Ack) {
        match self.find(position) {
            Ok(at) => self.0[at].1 = ack.max(self.0[at].1),
            Err(at) => self.0.insert(at, (position, ack)),
        }
    }

    pub(super) fn remove(&mut self, position: u64) {
        if let Ok(at) = self.find(position) {
            self.0.remove(at);
        }
    }

    pub(super) fn into_list(self) -> Vec<(u64, Ack)> {
        self.0
    }

    fn find(&self, position: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&position, |(known, _)| *known)
    }
}
