//! Makes room in a full store, in the order of [`crate::ranking::Ranking::victim`].

use super::Apply;
use super::admission::Demand;
use crate::delivery::Class;
use crate::ranking::QueueId;
use crate::state::Timer;
use crate::{Blob, CloseReason, DiscardCause, DropReason, LossReason, QoS, SessionId, ShareId};

/// The most messages that are dropped for one new message.
const DROPS_MAX: usize = 50_000;

impl Apply<'_> {
    pub(super) fn evict_for(&mut self, demand: &Demand, reserve_tenths: u64) {
        for _ in 0..DROPS_MAX {
            if self.fits(demand, reserve_tenths) {
                return;
            }
            // What this change has dropped so far may be enough.
            self.settle();
            if self.fits(demand, reserve_tenths) || !self.release_one_purged() && !self.evict_one() {
                return;
            }
            self.settle();
        }
    }

    /// Returns `false` if nothing may be dropped.
    fn evict_one(&mut self) -> bool {
        let ranking = &self.index.counts.ranking;
        let too_large = ranking.too_large();
        let oldest = ranking.by_age.first();
        // An event that is older than every waiting message is all that still holds its payload.
        let event = if too_large.is_none() { self.oldest_event() } else { None };
        if let Some(event) = event.filter(|event| oldest.is_none_or(|(age, _)| event.payload < *age)) {
            self.evict_event(event);
            return true;
        }
        match too_large.or_else(|| oldest.map(|(_, id)| id.clone())) {
            Some(QueueId::Session(id)) => self.evict_from_session(id),
            Some(QueueId::Share(id)) => self.evict_from_share(id),
            Some(QueueId::Lane(lane)) => self.evict_from_stream(&lane.0),
            None => return false,
        }
        true
    }

    fn evict_from_session(&mut self, id: SessionId) {
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        // Messages in the window are older than the waiting ones of their class.
        let sent = session.window.oldest_message().filter(|_| session.may_drop_sent());
        let sent = sent.map(|slot| (slot.position, slot.delivery.class()));
        let class_max = match sent {
            None => Class::Private,
            Some((_, Class::Private)) => Class::Fanout,
            Some(_) => Class::AtMostOnce,
        };
        if let Some(dropped) = session.backlog.drop_one(class_max) {
            self.index.schedule(session);
            // Direct messages may wait behind it.
            self.out.wake(session);
            self.out.unused.push(dropped.payload);
            self.out.report_dropped(
                Some(&session.client_id),
                dropped,
                DropReason::QueueFull,
                Some(LossReason::StoreFull),
            );
            self.data.evicted += 1;
        } else if let Some((position, _)) = sent {
            self.evict_sent(id, position);
        } else {
            // The connections of one user hold more than a fair share, and only their end frees their windows.
            self.close(id, CloseReason::Snapshot);
            self.check_deadlines(id);
        }
    }

    fn evict_sent(&mut self, id: SessionId, position: u64) {
        let slot = self.data.sessions.get(&id).and_then(|session| session.window.get(position));
        let Some(slot) = slot.cloned() else { return };
        // The client may hold the Packet Identifier of a QoS 2 message, so that exchange still needs its PUBREL.
        let empty = (slot.delivery.qos == QoS::ExactlyOnce).then(|| self.store(&Blob::default(), 0));
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        match empty {
            Some(empty) => drop(session.window.skip_to_release(position, empty)),
            None => drop(session.window.settle(position)),
        }
        self.out.unused.push(slot.delivery.payload);
        if !slot.is_received {
            let loss = Some(LossReason::StoreFull);
            self.out.report_dropped(Some(&session.client_id), slot.delivery, DropReason::QueueFull, loss);
            self.data.evicted += 1;
        }
    }

    fn evict_from_share(&mut self, id: ShareId) {
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        let dropped = share.backlog.drop_one(Class::Private);
        self.index.set_timer(Timer::Share(id), share.deadline(), &mut share.timer);
        self.discard_shared(id, dropped, DiscardCause::StoreFull);
        self.data.evicted += 1;
    }

    fn evict_from_stream(&mut self, filter: &str) {
        let Some(stream) = self.data.streams.by_filter.get_mut(filter) else { return };
        // The first lane has the QoS 0 messages.
        self.out.remove(filter, stream.lanes.iter_mut().find_map(|lane| lane.pop()), LossReason::StoreFull);
        self.change_stream(filter, |_| {});
        self.data.evicted += 1;
    }
}
