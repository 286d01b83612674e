//! Puts a higher version in force, and adapts the data that earlier rules have left.

use super::Apply;
use crate::entry::History;
use crate::rules::Rules;
use crate::store::{Counts, Ranking};
use crate::{EncodingError, PayloadId, RaftGroupId, State, VersionedEntry, amqp, sessions, streams};

impl State {
    /// Returns the rules that the entry's version has superseded, if it is higher.
    pub(super) fn raise_version(
        &mut self,
        entry: &VersionedEntry,
        group: RaftGroupId,
    ) -> Result<Option<Rules>, EncodingError> {
        let Some(rules) = self.data.rules.raised_to(entry.version) else { return Ok(None) };
        if rules.has_history && self.data.history.is_none() {
            // Replicas may have diverged under version 1, so the digest starts from the whole state.
            let digest = crc32fast::hash(&self.encode(group)?).into();
            self.data.history = Some(History { digest, time: entry.time });
        }
        Ok(Some(std::mem::replace(&mut self.data.rules, rules)))
    }
}

impl Apply<'_> {
    pub(super) fn upgrade_from(&mut self, superseded: Rules) {
        if self.data.rules.has_streams && !superseded.has_streams {
            self.prepare_restored_cursors();
            // A filter may have got enough subscribers for a stream under an earlier version.
            for filter in self.index.routes.filters().map(String::from).collect::<Vec<_>>() {
                streams::open_stream_if_wide(self, &filter);
            }
        }
        if self.data.rules.abandons_queues && !superseded.abandons_queues {
            sessions::note_start(self);
        }
        if self.data.rules.adopts_queues && !superseded.adopts_queues {
            for id in self.index.connections.values().copied().collect::<Vec<_>>() {
                amqp::trust_own_queues(self, id);
            }
        }
        if self.data.rules.judges_members && !superseded.judges_members {
            sessions::begin_judging(self);
        }
        if self.data.rules.skips_held_ids && !superseded.skips_held_ids {
            sessions::begin_skipping_ids(self);
        }
        if self.data.rules.refuses_members_at_qos_0 && !superseded.refuses_members_at_qos_0 {
            self.change(|apply| {
                for id in apply.index.shares.values().copied().collect::<Vec<_>>() {
                    sessions::remove_members_at_qos_0(apply, id);
                }
            });
        }
        if self.data.rules.expires_behind_front && !superseded.expires_behind_front {
            amqp::begin_expiring_behind_front(self);
        }
        if Ranking::new(None, self.data.rules) != Ranking::new(None, superseded) {
            self.recount();
            self.index.counts = Counts::of(self.data);
        }
    }

    /// Sets the cursors of the sessions that an unfinished restore has created under an earlier version, as version 3
    /// would have.
    fn prepare_restored_cursors(&mut self) {
        let restored = self.data.sessions.keys().filter(|_| self.data.is_restoring());
        for id in restored.copied().collect::<Vec<_>>() {
            sessions::set_cursor(self, id, PayloadId(id.0));
        }
    }
}
