//! The messages whose latest attempt is a *trial*: it goes to a member that may not work, in order to find out.
//!
//! A queue may hold only retries, so they must serve as trials too. Two rules keep that from harming a message. A retry's
//! failed trial does not count against it, and its next attempt is no trial.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Place;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Trials(BTreeSet<Place>);

impl Trials {
    pub(super) fn note_attempt(&mut self, place: Place, is_trial: bool) {
        if is_trial {
            self.0.insert(place);
        } else {
            self.forget(place);
        }
    }

    pub(super) fn forget(&mut self, place: Place) {
        self.0.remove(&place);
    }

    pub(super) fn contains(&self, place: Place) -> bool {
        self.0.contains(&place)
    }
}
