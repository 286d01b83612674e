//! The times in which no attempt of a work queue has ended, although messages were failing. They do not count toward parking.
//!
//! A queue is silent while it has no worker, or while the probes of an HTTP group fail. A bad message cannot cause that for
//! long, because its own attempts end.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Millis;

/// A forgotten silence counts again.
const REMEMBERED_MAX: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Silences {
    /// `None` if no message has been failing since an attempt last ended.
    since: Option<Millis>,
    /// Oldest first.
    ended: VecDeque<Range<Millis>>,
}

impl Silences {
    /// Call it before the end of an attempt takes effect. A pause of up to `usual` may be a failing message's own wait.
    pub(super) fn end(&mut self, usual: Millis, now: Millis) {
        let silence = self.since.take().map(|since| since.saturating_add(usual)..now);
        self.ended.extend(silence.filter(|silence| !silence.is_empty()));
        if self.ended.len() > REMEMBERED_MAX {
            self.ended.pop_front();
        }
    }

    pub(super) fn begin(&mut self, now: Millis) {
        self.since = Some(now);
    }

    /// The sum of the silences after this time.
    pub(super) fn time_since(&self, at: Millis) -> Millis {
        self.ended.iter().filter(|silence| silence.start >= at).map(|silence| silence.end - silence.start).sum()
    }
}
