//! Removes every reference to content that cannot be read.

use std::collections::BTreeSet;

use super::Apply;
use crate::{Delivery, PayloadId, amqp, delayed, events, retained, sessions, store, streams};

impl Apply<'_> {
    pub(super) fn drop_unreadable(&mut self, payloads: &[PayloadId]) {
        let lost: BTreeSet<PayloadId> = payloads.iter().copied().collect();
        let is_lost = |delivery: &Delivery| lost.contains(&delivery.payload);

        sessions::drop_unreadable_of_sessions(self, &lost);
        for id in self.data.shares.keys().copied().collect::<Vec<_>>() {
            amqp::drop_unreadable_held(self, id, &lost);
            sessions::drop_unreadable_shared(self, id, &lost);
        }
        amqp::drop_unreadable_letters(self, &lost);
        store::drop_unreadable_purged(self, &lost);
        events::drop_unreadable_stubs(self, &lost);
        streams::extract_from_streams(self, |payload| lost.contains(&payload));
        let delayed = self.data.delayed.keys().filter(|delayed| lost.contains(&delayed.payload));
        for delayed in delayed.copied().collect::<Vec<_>>() {
            delayed::remove_delayed(self, delayed);
        }
        let retained = self.data.retained.iter().filter(|(_, retained)| is_lost(&retained.delivery));
        for topic in retained.map(|(topic, _)| topic.clone()).collect::<Vec<_>>() {
            retained::clear_retained(self, &topic);
        }
        let wills = self.data.wills.iter().filter(|(_, will)| lost.contains(&will.payload));
        for client_id in wills.map(|(client_id, _)| client_id.clone()).collect::<Vec<_>>() {
            sessions::clear_will(self, &client_id);
        }
    }
}
