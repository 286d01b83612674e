//! Collects the effects of an entry.

use std::collections::BTreeSet;

use crate::events::Losses;
use crate::gaps::Gap;
use crate::rules::Rules;
use crate::{
    ConnectionId, Delivery, Discard, DiscardCause, DropReason, Effect, Effects, HolderKind, LossReason, Millis, Notice,
    OfflineNotices, PayloadId, Process, Session, SessionId, ShareId, StreamNotice,
};

/// The most dropped messages that one entry reports one by one. A notice takes about a hundred bytes, and one command can
/// drop any number of messages. The recorded logs hash their notices, so this must stay above what they reach.
pub(super) const DROP_NOTICES_MAX: usize = 1 << 16;

pub(crate) struct Output {
    /// The process that fires the hooks for the current record.
    pub(crate) origin: Process,
    /// The sequence number of the current proposal.
    pub(crate) sequence: u64,
    pub(crate) effects: Effects,
    pub(crate) woken: BTreeSet<(Process, ConnectionId)>,
    /// Payload references that end with the current record.
    pub(crate) unused: Vec<PayloadId>,
    pub(crate) mismatches: Vec<Process>,
    pub(crate) stream_notices: Vec<(Process, StreamNotice)>,
    /// See [`crate::Applied::rerouted`].
    pub(crate) rerouted: Vec<SessionId>,
    /// The losses of the current change. `None` while nobody subscribes to their events.
    pub(crate) losses: Option<Losses>,
    /// The gaps of the current change. `None` while no session watches for them.
    pub(crate) gaps: Option<Vec<Gap>>,
    pub(crate) now: Millis,
    pub(crate) offline_notices: OfflineNotices,
    pub(crate) rules: Rules,
    /// The messages that a full queue or a full store has dropped in the current change.
    pub(crate) dropped: Vec<PayloadId>,
    /// The source and the holder of each message from a group or a queue that has expired in a session.
    pub(crate) expired_shared: Vec<(ShareId, Box<str>)>,
    /// The remainder of [`DROP_NOTICES_MAX`].
    pub(crate) drop_notices_left: usize,
    pub(crate) unreported: Unreported,
}

/// The dropped messages of the current change that have no notice of their own.
#[derive(Default)]
pub(crate) struct Unreported {
    queue_full: u64,
    expired: u64,
    /// Those of a session, whose end reports them with its reason.
    pub(crate) ended: u64,
    /// Those that have ended in a group or a named queue.
    ended_shared: u64,
}

impl Output {
    pub(crate) fn tell(&mut self, effect: Effect) {
        self.effects.addressed.push((self.origin, effect));
    }

    pub(crate) fn wake(&mut self, session: &Session) {
        self.woken.extend(session.connection());
    }

    pub(crate) fn discard(
        &mut self,
        client_id: Option<&str>,
        all: impl IntoIterator<Item = Delivery>,
        reason: DropReason,
    ) {
        let loss = match reason {
            DropReason::QueueFull => Some(LossReason::QueueFull),
            DropReason::Expired => Some(LossReason::Expired),
            DropReason::Ended => None,
        };
        for delivery in all {
            self.unused.push(delivery.payload);
            self.report_dropped(client_id, delivery, reason, loss);
        }
    }

    /// The caller gives up the reference, if it has one.
    pub(crate) fn report_dropped(
        &mut self,
        client_id: Option<&str>,
        delivery: Delivery,
        reason: DropReason,
        loss: Option<LossReason>,
    ) {
        if let (Some(losses), Some(client_id), Some(loss)) = (&mut self.losses, client_id, loss) {
            losses.of_session(client_id, delivery.qos, loss);
        }
        if let (Some(gaps), Some(client_id), Some(_)) = (&mut self.gaps, client_id, loss)
            && delivery.leaves_gap(self.now)
            && !matches!(gaps.last(), Some(Gap::Session(last)) if **last == *client_id)
        {
            gaps.push(Gap::Session(client_id.into()));
        }
        if self.rules.traces_discards {
            self.dropped.extend((reason == DropReason::QueueFull).then_some(delivery.payload));
            let is_by_source = reason == DropReason::Expired && self.rules.traces_expiry_by_source;
            match (client_id, delivery.source().filter(|_| is_by_source)) {
                (Some(client_id), Some(source)) => self.expired_shared.push((source.share, client_id.into())),
                (Some(client_id), None) => self.trace(HolderKind::Session, client_id, cause_of(loss), 1),
                (None, _) => {}
            }
        }
        if self.drop_notices_left > 0 {
            self.drop_notices_left -= 1;
            return self.tell(Effect::Notice(Notice::Dropped(client_id.map(Box::from), delivery, reason)));
        }
        match reason {
            DropReason::QueueFull => self.unreported.queue_full += 1,
            DropReason::Expired => self.unreported.expired += 1,
            DropReason::Ended if client_id.is_some() => self.unreported.ended += 1,
            DropReason::Ended => self.unreported.ended_shared += 1,
        }
    }

    /// Reports the numbers of the dropped messages that have no notice of their own.
    pub(super) fn report_counts(&mut self) {
        let Unreported { queue_full, expired, ended, ended_shared } = std::mem::take(&mut self.unreported);
        let counts = [
            (queue_full, DropReason::QueueFull),
            (expired, DropReason::Expired),
            (ended + ended_shared, DropReason::Ended),
        ];
        for (count, reason) in counts.into_iter().filter(|(count, _)| *count > 0) {
            self.notify(StreamNotice::Dropped(count, reason));
        }
    }

    pub(crate) fn trace(&mut self, holder: HolderKind, name: &str, cause: DiscardCause, count: u64) {
        if !self.rules.traces_discards {
            return;
        }
        if let Some((origin, StreamNotice::Discarded(last))) = self.stream_notices.last_mut()
            && (*origin, last.holder, last.cause, &*last.name) == (self.origin, holder, cause, name)
        {
            last.count += count;
            return;
        }
        self.notify(StreamNotice::Discarded(Discard { holder, name: name.into(), cause, count }));
    }

    /// Tells the operator which limit has refused a request.
    pub(crate) fn refuse(&mut self, holder: HolderKind, name: &str, cause: DiscardCause) {
        if self.rules.traces_discards {
            let limit = Discard { holder, name: name.into(), cause, count: 1 };
            self.notify(StreamNotice::Refused(self.sequence, limit));
        }
    }

    pub(crate) fn notify(&mut self, notice: StreamNotice) {
        self.stream_notices.push((self.origin, notice));
    }
}

/// `None` stands for the end of a session.
pub(crate) fn cause_of(loss: Option<LossReason>) -> DiscardCause {
    match loss {
        Some(LossReason::StoreFull) => DiscardCause::StoreFull,
        Some(LossReason::Expired) => DiscardCause::Expired,
        Some(LossReason::QueueFull | LossReason::TooLarge) => DiscardCause::QueueFull,
        Some(LossReason::SessionExpired) | None => DiscardCause::Ended,
    }
}
