//! Works out a session's copies of its unread broadcasts.
//!
//! A stream holds each message once, whatever its readers have subscribed to. A reader with a thousand overlapping filters
//! has a thousand copies of it, so the copies of a long lane need a limit of their own.

use std::collections::BTreeMap;

use ciqadamq_core::filters_overlap;

use super::stream::Streams;
use crate::rules::Rules;
use crate::{Delivery, QoS, Session, Subscription};

/// The most work that overlapping filters may add, in comparisons of a filter with a topic. That is enough for a full
/// online queue of messages that each match two filters.
const OVERLAP_WORK_MAX: usize = 1 << 23;
/// The work of a further copy or Subscription Identifier. This keeps their number below 300,000.
const MATCH_WORK: usize = 32;

/// The unread broadcasts of a session.
#[derive(Default)]
pub(crate) struct Unread {
    /// Oldest first.
    pub(crate) copies: Vec<Delivery>,
    /// The number of older messages that were left out for [`OVERLAP_WORK_MAX`].
    pub(crate) skipped: usize,
    /// Whether one of those has QoS 1 or 2.
    pub(crate) has_skipped_acknowledged: bool,
}

impl Streams {
    /// A session's copies of the newest `len_max` unread messages of each lane.
    pub(crate) fn unread(&self, session: &Session, len_max: usize, rules: Rules) -> Unread {
        let lanes = self.unread_lanes(session);
        if lanes.is_empty() {
            return Unread::default();
        }
        let newest = lanes.into_iter().flat_map(|lane| lane.after(session.cursor).rev().take(len_max));
        let unique: BTreeMap<_, _> = newest.map(|broadcast| (broadcast.delivery.payload, broadcast)).collect();
        let candidates = self.subscriptions_overlapping_streams(session);
        let work_max = if rules.limits_unstreaming { OVERLAP_WORK_MAX } else { usize::MAX };

        let mut newest_first = unique.into_values().rev();
        let mut copies = Vec::new();
        let mut work = 0;
        while work < work_max
            && let Some(broadcast) = newest_first.next()
        {
            let recipients =
                session.recipients_among(candidates.iter().copied(), &broadcast.topic, &broadcast.publisher);
            let matches: usize = recipients.iter().map(|to| to.subscription_ids.len().max(1)).sum();
            work += candidates.len().saturating_sub(1) + matches.saturating_sub(1) * MATCH_WORK;
            copies.extend(recipients.iter().rev().map(|to| broadcast.delivery.copy_for(to)));
        }
        copies.reverse();
        let skipped = newest_first.len();
        let has_skipped_acknowledged = newest_first.any(|broadcast| broadcast.delivery.qos != QoS::AtMostOnce);
        Unread { copies, skipped, has_skipped_acknowledged }
    }

    /// The subscriptions that can match a message in one of the session's streams.
    fn subscriptions_overlapping_streams<'a>(&self, session: &'a Session) -> Vec<&'a Subscription> {
        let streams = self.of(session);
        let overlaps = |one: &&Subscription| streams.iter().any(|(filter, _)| filters_overlap(filter, &one.key.filter));
        session.subscriptions.iter().filter(overlaps).collect()
    }
}
