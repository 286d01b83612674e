//! Removes every reference to content that cannot be read.

use std::collections::BTreeSet;

use super::Apply;
use crate::{Blob, CloseReason, Delivery, PayloadId, QoS, SessionId, amqp, delayed, events, retained, store, streams};

impl Apply<'_> {
    /// Visits all sessions, which is acceptable because it happens only after damage to a disk.
    pub(crate) fn drop_unreadable(&mut self, payloads: &[PayloadId]) {
        let lost: BTreeSet<PayloadId> = payloads.iter().copied().collect();
        let is_lost = |delivery: &Delivery| lost.contains(&delivery.payload);

        let affected = self.data.sessions.values().filter(|session| {
            session.in_flight().any(|(_, delivery)| is_lost(delivery))
                || session.backlog.items().iter().any(|delivery| is_lost(&delivery))
                || session.will.as_ref().is_some_and(|will| lost.contains(&will.payload))
        });
        for id in affected.map(|session| session.id).collect::<Vec<_>>() {
            self.drop_from_session(id, &lost);
        }
        for id in self.data.shares.keys().copied().collect::<Vec<_>>() {
            amqp::drop_unreadable_held(self, id, &lost);
            self.drop_unreadable_shared(id, &lost);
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
            self.clear_will(&client_id);
        }
    }

    pub(crate) fn drop_from_session(&mut self, id: SessionId, lost: &BTreeSet<PayloadId>) {
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        let is_lost = |delivery: &Delivery| lost.contains(&delivery.payload);
        let will = session.will.take_if(|will| lost.contains(&will.payload));
        let queued = session.backlog.extract(is_lost);
        let sent = session.window.extract(|slot| is_lost(&slot.delivery) && slot.delivery.qos != QoS::ExactlyOnce);
        self.out.unused.extend(will.map(|will| will.payload));
        self.out.unused.extend(queued.iter().map(|delivery| delivery.payload));
        self.out.unused.extend(sent.iter().map(|slot| slot.delivery.payload));

        // The client may hold the Packet Identifier of a QoS 2 message, so that exchange still needs its PUBREL.
        let exchanges = session.window.slots().iter().filter(|slot| is_lost(&slot.delivery));
        let exchanges: Vec<u64> = exchanges.map(|slot| slot.position).collect();
        for &position in &exchanges {
            let empty = store::store(self, &Blob::default(), 0);
            let window = self.data.sessions.get_mut(&id).map(|session| &mut session.window);
            self.out.unused.extend(window.and_then(|window| window.skip_to_release(position, empty)));
        }
        if !exchanges.is_empty() {
            // A connection sends such a PUBREL only when it resumes the session.
            self.close(id, CloseReason::Snapshot);
        }
        self.refill(id);
        self.check_deadlines(id);
    }
}
