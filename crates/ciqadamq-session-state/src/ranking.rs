//! The queues by size and by age, and the one that a full store takes from next.

use std::collections::{BTreeMap, BTreeSet};

use crate::payloads::WHOLE;
use crate::room::FAIR_SHARE;
use crate::session::Share;
use crate::stream::Lane;
use crate::{Limits, PayloadId, Session, SessionId, ShareId, Usage};

/// A connection's window counts against its user from this part of the store. Smaller ones change too often.
const NOTABLE_WINDOW: u64 = WHOLE / 4096;

/// All streams together count as one user, so that many small ones cannot displace private messages.
const STREAMS_USER: u64 = 0;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueId {
    Session(SessionId),
    Share(ShareId),
    /// The filter of a stream, and the number of its lane.
    Lane(Box<(Box<str>, usize)>),
}

/// What one queue holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Holding {
    /// The messages that the store may drop.
    load: Usage,
    /// Their age. Payloads and logins are numbered by one counter.
    age: PayloadId,
    /// A connection's window. Only the end of the connection frees it.
    sent: Usage,
    /// The age of all that the session holds.
    sent_age: PayloadId,
    /// See [`crate::room::QueueKind::lengths`].
    lengths: u32,
    is_backend: bool,
    /// See [`Session::user_key`]. `None` for a superuser.
    user: Option<u64>,
    /// The weight of an offline session's backlog.
    offline_weight: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranking {
    /// `None` before version 4.
    limits: Option<Limits>,
    /// All queues that hold messages, by weight.
    pub(crate) by_size: BTreeSet<(u64, QueueId)>,
    /// Those of devices and streams by age, and their sum.
    pub(crate) by_age: BTreeSet<(PayloadId, QueueId)>,
    device_load: Usage,
    /// Those among them that are over a limit, by their share of the store.
    backlogs: BTreeSet<(u64, QueueId)>,
    /// The backend's queues by their share, by age, and their sum.
    backend: BTreeSet<(u64, QueueId)>,
    pub(crate) backend_by_age: BTreeSet<(PayloadId, QueueId)>,
    backend_load: Usage,
    /// By user key.
    user_loads: BTreeMap<u64, Usage>,
    /// The users with more than a fair share, by their share.
    greedy_users: BTreeSet<(u64, u64)>,
    /// Each user's queues by age.
    by_user: BTreeSet<(u64, PayloadId, QueueId)>,
    /// Before version 4: the offline sessions with waiting messages, by weight.
    pub(crate) offline_queues: BTreeSet<(u64, SessionId)>,
}

/// Whether a queue enters the ranking or leaves it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Enter,
    Leave,
}

impl Holding {
    pub(crate) fn of_session(session: &Session) -> Option<Self> {
        let mut holding = Self { load: session.backlog.load(), lengths: 1, ..Self::default() };
        let waiting = session.backlog.items().front().map(|first| first.payload);
        let sent = session.window.oldest_message().map(|slot| slot.delivery.payload);
        let oldest = sent.or(waiting)?;
        if session.link.is_some() {
            // A device that has come back is catching up, however old its messages are.
            let login = PayloadId(session.attach_epoch.0);
            holding.age = waiting.map_or(PayloadId(0), |waiting| waiting.max(login));
            holding.sent = session.window.load();
            holding.sent_age = oldest.max(login);
        } else {
            holding.offline_weight = holding.load.weight();
            if sent.is_some() && session.may_drop_sent() {
                holding.load += session.window.load();
                holding.age = oldest;
            } else {
                holding.age = waiting?;
            }
        }
        holding.is_backend = session.holds_backend_input();
        holding.user = session.limited_user();
        Some(holding)
    }

    pub(crate) fn of_share(share: &Share) -> Option<Self> {
        let age = share.backlog.items().front()?.payload;
        let kind = share.kind();
        let lengths = kind.lengths.unwrap_or(1);
        let user = share.users.values().next().copied().flatten();
        Some(Self { load: share.backlog.load(), age, lengths, is_backend: kind.is_backend, user, ..Self::default() })
    }

    pub(crate) fn of_lane(lane: &Lane) -> Option<Self> {
        let age = lane.after(PayloadId(0)).next()?.delivery.payload;
        Some(Self { load: lane.load(), age, lengths: 1, user: Some(STREAMS_USER), ..Self::default() })
    }
}

impl Ranking {
    pub(crate) fn new(limits: Option<Limits>) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(crate) fn change(&mut self, id: &QueueId, before: Option<Holding>, after: Option<Holding>) {
        let significant = |holding: Holding| {
            let is_notable = self.limits.is_some_and(|limits| holding.sent.share(&limits) >= NOTABLE_WINDOW);
            let sent = if is_notable && holding.user.is_some() { holding.sent } else { Usage::default() };
            Some(Holding { sent, ..holding }).filter(|_| holding.load.messages + sent.messages > 0)
        };
        let before = before.and_then(significant);
        let after = after.and_then(significant);
        if before != after {
            before.inspect(|holding| self.step(Step::Leave, id, holding));
            after.inspect(|holding| self.step(Step::Enter, id, holding));
        }
    }

    /// The queue that gives up the next message. `None` if nothing may be dropped.
    pub(crate) fn victim(&self) -> Option<QueueId> {
        let backlog = self.backlogs.last();
        let backend = || self.backend.last().filter(|_| self.is_backend_over_half());
        if let Some((_, id)) = backlog.or_else(backend) {
            return Some(id.clone());
        }
        if let Some((_, user)) = self.greedy_users.last()
            && let Some((_, _, id)) = self.by_user.range((*user, PayloadId(0), QueueId::Session(SessionId(0)))..).next()
        {
            return Some(id.clone());
        }
        self.by_age.first().map(|(_, id)| id.clone())
    }

    /// Whether the backend's queues together hold more than half of the store.
    ///
    /// Their sum counts a message once for each queue. It is therefore believed only if one queue or the rest confirms it.
    pub(crate) fn is_backend_over_half(&self) -> bool {
        let Some(limits) = &self.limits else { return false };
        let largest = self.backend.last().map_or(0, |(share, _)| *share);
        let is_confirmed = largest > WHOLE / 2 || self.device_load.share(limits) < WHOLE / 2;
        is_confirmed && self.backend_load.share(limits) > WHOLE / 2
    }

    fn step(&mut self, step: Step, id: &QueueId, holding: &Holding) {
        let Holding { load, age, .. } = *holding;
        if load.messages > 0 {
            step.set(&mut self.by_size, (load.weight(), id.clone()));
            let by_age = if holding.is_backend { &mut self.backend_by_age } else { &mut self.by_age };
            step.set(by_age, (age, id.clone()));
        }
        let Some(limits) = self.limits else {
            if let (QueueId::Session(id), weight @ 1..) = (id, holding.offline_weight) {
                step.set(&mut self.offline_queues, (weight, *id));
            }
            return;
        };
        let share = load.share(&limits);
        if holding.is_backend {
            if load.messages > 0 {
                step.sum(&mut self.backend_load, load);
                step.set(&mut self.backend, (share, id.clone()));
            }
            return;
        }
        step.sum(&mut self.device_load, load);
        let length = u64::from(limits.queue_messages.max(1)) * u64::from(holding.lengths.max(1));
        let is_backlog = load.messages > length || load.weight() > limits.queue_bytes || share >= FAIR_SHARE;
        if is_backlog && load.messages > 0 {
            step.set(&mut self.backlogs, (share, id.clone()));
        }
        if let Some(user) = holding.user {
            let oldest = if load.messages > 0 { age } else { holding.sent_age };
            step.set(&mut self.by_user, (user, oldest, id.clone()));
            self.step_user(step, user, load + holding.sent, &limits);
        }
    }

    fn step_user(&mut self, step: Step, user: u64, load: Usage, limits: &Limits) {
        let sum = self.user_loads.entry(user).or_default();
        let before = sum.share(limits);
        step.sum(sum, load);
        let after = sum.share(limits);
        if sum.messages == 0 {
            self.user_loads.remove(&user);
        }
        if before >= FAIR_SHARE {
            self.greedy_users.remove(&(before, user));
        }
        if after >= FAIR_SHARE {
            self.greedy_users.insert((after, user));
        }
    }
}

impl Step {
    fn set<T: Ord>(self, set: &mut BTreeSet<T>, value: T) {
        match self {
            Self::Enter => set.insert(value),
            Self::Leave => set.remove(&value),
        };
    }

    fn sum(self, sum: &mut Usage, load: Usage) {
        match self {
            Self::Enter => *sum += load,
            Self::Leave => *sum -= load,
        }
    }
}
