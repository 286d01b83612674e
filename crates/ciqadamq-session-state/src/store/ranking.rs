//! The queues by size and by age, and the one that a full store takes from next.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use ahash::RandomState;

use super::memory::{BROADCAST_MEMORY, COPY_MEMORY, LANE_MEMORY, MESSAGE_MEMORY, Unqueued, WORK_ENTRY_MEMORY};
use super::room::FAIR_SHARE;
use super::usage::WHOLE;
use crate::queue::{Backlog, Class, Repeats};
use crate::rules::Rules;
use crate::sessions::Share;
use crate::streams::Lane;
use crate::{Delivery, Limits, PayloadId, Session, SessionId, ShareId, Usage};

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

/// The facts about one queue that decide its places in the [`Ranking`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Holding {
    /// The messages that the store may drop.
    load: Usage,
    /// The age of those messages. One counter numbers payloads and logins, so a lower number is older.
    age: PayloadId,
    /// The age of the fan-out message that the queue would drop before its oldest, or else `age`.
    dropped_age: PayloadId,
    /// The number of waiting fan-out messages.
    fanout_messages: u64,
    /// A connection's window. Only the end of the connection frees it.
    sent: Usage,
    /// The age of the session's oldest message, including those in its window.
    sent_age: PayloadId,
    /// See [`super::room::QueueKind::lengths`].
    lengths: u32,
    pub(super) is_backend: bool,
    /// See [`super::room::QueueKind::is_rejecting`].
    is_rejecting: bool,
    /// See [`Session::user_key`]. `None` for a superuser.
    user: Option<u64>,
    /// The weight of an offline session's backlog.
    offline_weight: u64,
    /// The push events and receipts among the messages of a group or a named queue.
    events: Usage,
    /// See [`Delivery::history_bytes`].
    history_bytes: u64,
    repeats: Repeats,
    /// The memory of a group, a named queue or a stream beyond that of ordinary queue entries.
    pub(super) overhead: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranking {
    /// `None` before version 4.
    limits: Option<Limits>,
    /// See `Rules::keeps_backend_input`.
    keeps_backend_input: bool,
    /// See `Rules::keeps_rejecting_queues`.
    keeps_rejecting_queues: bool,
    /// See `Rules::ranks_by_dropped_message`.
    ranks_by_dropped_message: bool,
    /// See `Rules::counts_list_payloads_once`.
    counts_list_payloads_once: bool,
    /// All queues that hold messages, by [`size_class`]. Only listings read it.
    pub(super) by_size: BTreeSet<(u64, QueueId)>,
    /// The queues of devices and streams by the age of what they would drop, and their sum.
    pub(super) by_age: BTreeSet<(PayloadId, QueueId)>,
    device_load: Usage,
    /// The queues in `by_age` that have an older message than that, by its age.
    pub(super) by_kept_age: BTreeSet<(PayloadId, QueueId)>,
    /// The messages of those queues, without their fan-out messages.
    kept_load: Usage,
    /// The queues in `by_age` that are over a limit, by their share of the store.
    backlogs: BTreeSet<(u64, QueueId)>,
    /// The backend's queues by their share, by age, and their sum. Other queues that drop nothing are listed by age too.
    backend: BTreeSet<(u64, QueueId)>,
    pub(super) backend_by_age: BTreeSet<(PayloadId, QueueId)>,
    pub(super) backend_load: Usage,
    /// The backend's queues that hold push events or receipts, from version 5 on. The events are not part of their
    /// loads.
    pub(super) event_queues: BTreeSet<ShareId>,
    pub(super) event_load: Usage,
    /// By user key.
    user_loads: HashMap<u64, Usage, RandomState>,
    /// The memory of the dead letters in each user's queues.
    history_bytes: HashMap<u64, u64, RandomState>,
    /// The users with more than a fair share, by their share.
    greedy_users: BTreeSet<(u64, u64)>,
    /// Each user's queues by age.
    by_user: BTreeSet<(u64, PayloadId, QueueId)>,
    /// Before version 4: the offline sessions with waiting messages, by weight.
    pub(super) offline_queues: BTreeSet<(u64, SessionId)>,
}

/// The keys of one queue in the sets of the [`Ranking`], and its part of the sums. A new message changes few of them.
#[derive(Default)]
struct Places {
    by_size: Option<u64>,
    by_age: Option<PayloadId>,
    by_kept_age: Option<PayloadId>,
    kept_load: Usage,
    device_load: Usage,
    backlogs: Option<u64>,
    backend: Option<u64>,
    backend_by_age: Option<PayloadId>,
    backend_load: Usage,
    user_load: Option<(u64, Usage)>,
    by_user: Option<(u64, PayloadId)>,
    offline_queues: Option<u64>,
    events: Usage,
    history_bytes: Option<(u64, u64)>,
}

impl Holding {
    pub(crate) fn of_session(session: &Session) -> Option<Self> {
        let mut holding = Self { load: session.backlog.load(), lengths: 1, ..Self::default() };
        let waiting = session.backlog.items().front().map(|first| first.payload);
        let sent = session.window.oldest_message().map(|slot| slot.delivery.payload);
        let oldest = sent.or(waiting)?;
        let mut first = session.backlog.items().front();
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
                first = session.window.oldest_message().map(|slot| &slot.delivery);
            } else {
                holding.age = waiting?;
            }
        }
        holding.dropped_age = dropped_age(&session.backlog, first, holding.age);
        holding.fanout_messages = session.backlog.items().fanout_len();
        // A session's events are part of its load, like its other messages.
        holding.repeats.all = session.backlog.items().sums().repeats.all;
        holding.is_backend = session.holds_backend_input();
        holding.user = session.limited_user();
        Some(holding)
    }

    pub(crate) fn of_share(share: &Share) -> Option<Self> {
        let age = share.backlog.items().front().or_else(|| share.held_for_backend()?.items().front())?.payload;
        let kind = share.kind();
        let lengths = kind.lengths.unwrap_or(1);
        let sums = share.backlog.items().sums();
        let work_overhead = share.work.as_ref().map_or(0, |work| {
            share.backlog.items().len() as u64 * WORK_ENTRY_MEMORY + work.scheduler.lane_count() as u64 * LANE_MEMORY
        });
        Some(Self {
            overhead: work_overhead + sums.history_bytes,
            load: share.load(),
            age,
            dropped_age: dropped_age(&share.backlog, share.backlog.items().front(), age),
            fanout_messages: share.backlog.items().fanout_len(),
            lengths,
            is_backend: kind.is_backend,
            is_rejecting: kind.is_rejecting,
            user: share.creator().or_else(|| share.users.values().next().copied().flatten()),
            events: share.events(),
            repeats: sums.repeats,
            history_bytes: if share.creator().is_some() { sums.history_bytes } else { 0 },
            ..Self::default()
        })
    }

    pub(crate) fn of_lane(lane: &Lane) -> Option<Self> {
        let age = lane.after(PayloadId(0)).next()?.delivery.payload;
        let overhead = lane.len() as u64 * BROADCAST_MEMORY;
        let load = lane.load() + Usage { memory: overhead, ..Usage::default() };
        Some(Self { load, overhead, age, dropped_age: age, lengths: 1, user: Some(STREAMS_USER), ..Self::default() })
    }

    /// Whether two holdings of one queue differ in more than the fields that version 5 does not look at.
    pub(super) fn has_moved(before: Option<Option<Self>>, after: Option<Option<Self>>) -> bool {
        let plain = |holding: Option<Self>| {
            let holding = holding?;
            Some(Self {
                load: Usage { memory: 0, ..holding.load },
                events: Usage { memory: 0, ..holding.events },
                overhead: 0,
                is_rejecting: false,
                dropped_age: PayloadId(0),
                fanout_messages: 0,
                repeats: Repeats::default(),
                ..holding
            })
        };
        before.map(plain) != after.map(plain)
    }

    /// The load without the fan-out messages. Its bytes are an estimate, which improves as those are dropped.
    fn private_load(&self) -> Usage {
        let messages = self.load.messages.saturating_sub(self.fanout_messages);
        Usage::new(messages, self.load.bytes / self.load.messages.max(1) * messages)
    }
}

impl Ranking {
    pub(crate) fn new(limits: Option<Limits>, rules: Rules) -> Self {
        Self {
            limits,
            keeps_backend_input: rules.keeps_backend_input,
            keeps_rejecting_queues: rules.keeps_rejecting_queues,
            ranks_by_dropped_message: rules.ranks_by_dropped_message,
            counts_list_payloads_once: rules.counts_list_payloads_once,
            ..Self::default()
        }
    }

    /// The age of the oldest message of any device or stream.
    pub(super) fn oldest_message(&self) -> Option<PayloadId> {
        self.by_age.first().into_iter().chain(self.by_kept_age.first()).map(|(age, _)| *age).min()
    }

    /// The queue with the oldest private message that outlasts fan-out messages, if such messages take a quarter of
    /// the store.
    pub(super) fn oldest_excess_keeper(&self, unqueued: Unqueued) -> Option<&(PayloadId, QueueId)> {
        let kept = self.kept_load + unqueued.of_devices(2);
        let is_excess = self.limits.is_some_and(|limits| kept.share(&limits) >= WHOLE / 4);
        self.by_kept_age.first().filter(|_| is_excess)
    }

    /// The messages that a user's sessions, groups and queues hold. A message counts once for each of them.
    pub(crate) fn user_load(&self, user: u64) -> Usage {
        self.user_loads.get(&user).copied().unwrap_or_default()
    }

    /// The load of each user, in no order.
    pub(crate) fn user_loads(&self) -> impl Iterator<Item = (u64, Usage)> {
        self.user_loads.iter().map(|(user, load)| (*user, *load))
    }

    pub(crate) fn history_bytes(&self, user: u64) -> u64 {
        self.history_bytes.get(&user).copied().unwrap_or(0)
    }

    pub(crate) fn change(&mut self, id: &QueueId, before: Option<&Holding>, after: Option<&Holding>) {
        let significant = |holding: &Holding| {
            let is_notable = self.limits.is_some_and(|limits| holding.sent.share(&limits) >= NOTABLE_WINDOW);
            let sent = if is_notable && holding.user.is_some() { holding.sent } else { Usage::default() };
            (holding.load.messages + sent.messages > 0).then_some(Holding { sent, ..*holding })
        };
        let before = before.and_then(significant);
        let after = after.and_then(significant);
        if before == after {
            return;
        }
        let before = before.map_or_else(Places::default, |holding| self.places(&holding));
        let after = after.map_or_else(Places::default, |holding| self.places(&holding));
        relocate(&mut self.by_size, before.by_size, after.by_size, |size| (size, id.clone()));
        relocate(&mut self.by_age, before.by_age, after.by_age, |age| (age, id.clone()));
        relocate(&mut self.by_kept_age, before.by_kept_age, after.by_kept_age, |age| (age, id.clone()));
        relocate(&mut self.backlogs, before.backlogs, after.backlogs, |share| (share, id.clone()));
        relocate(&mut self.backend, before.backend, after.backend, |share| (share, id.clone()));
        relocate(&mut self.backend_by_age, before.backend_by_age, after.backend_by_age, |age| (age, id.clone()));
        relocate(&mut self.by_user, before.by_user, after.by_user, |(user, age)| (user, age, id.clone()));
        match id {
            QueueId::Session(id) => {
                relocate(&mut self.offline_queues, before.offline_queues, after.offline_queues, |weight| (weight, *id));
            }
            QueueId::Share(id) => {
                let listed = |places: &Places| (places.events.messages > 0).then_some(*id);
                relocate(&mut self.event_queues, listed(&before), listed(&after), |id| id);
                self.change_history(before.history_bytes, after.history_bytes);
            }
            QueueId::Lane(_) => {}
        }
        self.kept_load += after.kept_load;
        self.kept_load -= before.kept_load;
        self.device_load += after.device_load;
        self.device_load -= before.device_load;
        self.backend_load += after.backend_load;
        self.backend_load -= before.backend_load;
        self.event_load += after.events;
        self.event_load -= before.events;
        match (before.user_load, after.user_load) {
            (Some((user, removed)), Some((same, added))) if user == same => self.change_user(user, removed, added),
            (before, after) => {
                before.inspect(|(user, removed)| self.change_user(*user, *removed, Usage::default()));
                after.inspect(|(user, added)| self.change_user(*user, Usage::default(), *added));
            }
        }
    }

    /// The queue that a full store drops from before all others, because it or its user holds too much.
    pub(crate) fn too_large(&self) -> Option<QueueId> {
        let backlog = self.backlogs.last();
        // The versions that drop from the backend's queues have no limit of memory.
        let drops_input = || !self.keeps_backend_input && self.is_backend_over_half(Unqueued::default());
        let backend = || self.backend.last().filter(|_| drops_input());
        if let Some((_, id)) = backlog.or_else(backend) {
            return Some(id.clone());
        }
        // A user's queues may all be ones that drop nothing. The next user is then chosen.
        self.greedy_users.iter().rev().find_map(|(_, user)| {
            let mut queues = self.by_user.range((*user, PayloadId(0), QueueId::Session(SessionId(0)))..);
            queues.next().filter(|(holder, ..)| holder == user).map(|(_, _, id)| id.clone())
        })
    }

    /// The part of the store that only waiting events hold. It is too low if several devices hold the same messages.
    pub(super) fn outlived_events(&self, stored: Usage) -> Usage {
        let held = self.device_load + self.backend_load;
        let outlived = stored.zip(held, u64::saturating_sub).zip(self.event_load, u64::min);
        // The queue entries of all events count, because those of a room take most of its memory.
        let of_held_messages = (self.event_load.messages - outlived.messages) * (MESSAGE_MEMORY - COPY_MEMORY);
        Usage { memory: self.event_load.memory - of_held_messages, ..outlived }
    }

    /// Whether the backend's queues together hold more than half of the store.
    ///
    /// Their sum counts a message once for each queue. The sum is therefore trusted only if one queue alone is over
    /// half, or if the devices hold less than half.
    pub(crate) fn is_backend_over_half(&self, unqueued: Unqueued) -> bool {
        let Some(limits) = &self.limits else { return false };
        // The share of the largest queue may be one of bytes. Memory is added only if the sum is over half by its memory.
        let added = unqueued.of_backend(4);
        let memory = Usage { memory: self.backend_load.memory, ..Usage::default() } + added;
        let added_share = if memory.share(limits) > WHOLE / 2 { added.share(limits) } else { 0 };
        let largest = self.backend.last().map_or(0, |(share, _)| share + added_share);
        let is_confirmed = largest > WHOLE / 2 || (self.device_load + unqueued.of_devices(4)).share(limits) < WHOLE / 2;
        is_confirmed && (self.backend_load + added).share(limits) > WHOLE / 2
    }

    /// Whether many small queues of the backend have left the devices less than an eighth of the store.
    pub(crate) fn has_backend_displaced_devices(&self, unqueued: Unqueued) -> bool {
        let backend = self.backend_load + unqueued.of_backend(7);
        let devices = self.device_load + unqueued.of_devices(1);
        self.limits.is_some_and(|limits| backend.share(&limits) >= WHOLE / 8 * 7 && devices.share(&limits) <= WHOLE / 8)
    }

    fn places(&self, holding: &Holding) -> Places {
        let Holding { load, age, is_backend, .. } = *holding;
        let has_messages = load.messages > 0;
        let is_rejecting = holding.is_rejecting && self.keeps_rejecting_queues;
        let may_drop = !is_backend && !is_rejecting;
        let dropped_age = if self.ranks_by_dropped_message { holding.dropped_age } else { age };
        let mut places = Places {
            by_size: has_messages.then(|| size_class(load.weight())),
            by_age: (has_messages && may_drop).then_some(dropped_age),
            by_kept_age: (has_messages && may_drop && age < dropped_age).then_some(age),
            backend_by_age: (has_messages && !may_drop).then_some(age),
            ..Places::default()
        };
        let Some(limits) = &self.limits else {
            places.offline_queues = Some(holding.offline_weight).filter(|weight| *weight > 0);
            return places;
        };
        if is_backend {
            let repeats = if self.counts_list_payloads_once { holding.repeats } else { Repeats::default() };
            places.backend_load = load - repeats.all;
            if self.keeps_backend_input && !is_rejecting {
                places.events = holding.events - repeats.events;
                places.backend_load -= places.events;
            }
            places.backend = has_messages.then_some(places.backend_load.share(limits));
            return places;
        }
        let share = load.share(limits);
        places.history_bytes = holding.user.map(|user| (user, holding.history_bytes)).filter(|(_, bytes)| *bytes > 0);
        places.device_load = load;
        places.kept_load = places.by_kept_age.map(|_| holding.private_load()).unwrap_or_default();
        let length = u64::from(limits.queue_messages.max(1)) * u64::from(holding.lengths.max(1));
        let is_backlog = load.messages > length || load.weight() > limits.queue_bytes || share >= FAIR_SHARE;
        places.backlogs = (is_backlog && has_messages && may_drop).then_some(share);
        let oldest = if has_messages { dropped_age } else { holding.sent_age };
        places.by_user = holding.user.filter(|_| may_drop).map(|user| (user, oldest));
        places.user_load = holding.user.map(|user| (user, load + holding.sent));
        places
    }

    fn change_history(&mut self, before: Option<(u64, u64)>, after: Option<(u64, u64)>) {
        if let Some((user, bytes)) = after {
            *self.history_bytes.entry(user).or_default() += bytes;
        }
        if let Some((user, bytes)) = before
            && let Entry::Occupied(mut sum) = self.history_bytes.entry(user)
        {
            *sum.get_mut() -= bytes;
            if *sum.get() == 0 {
                sum.remove();
            }
        }
    }

    fn change_user(&mut self, user: u64, removed: Usage, added: Usage) {
        let Some(limits) = &self.limits else { return };
        let mut entry = match self.user_loads.entry(user) {
            Entry::Occupied(entry) => entry,
            vacant => vacant.insert_entry(Usage::default()),
        };
        let sum = entry.get_mut();
        let greedy_share = |sum: &Usage| Some(sum.share(limits)).filter(|share| *share >= FAIR_SHARE);
        let before = greedy_share(sum);
        *sum += added;
        *sum -= removed;
        relocate(&mut self.greedy_users, before, greedy_share(sum), |share| (share, user));
        if sum.messages == 0 {
            entry.remove();
        }
    }
}

/// See [`Holding::dropped_age`]. QoS 0 messages do not count: a trickle of them would keep every old message.
fn dropped_age(backlog: &Backlog, oldest: Option<&Delivery>, age: PayloadId) -> PayloadId {
    let is_private = oldest.is_some_and(|oldest| oldest.class() == Class::Private);
    backlog.items().first_fanout().filter(|_| is_private).map_or(age, |fanout| fanout.max(age))
}

/// Rounds a weight down to its three highest bits, so that a growing queue seldom moves.
fn size_class(weight: u64) -> u64 {
    let shift = weight.checked_ilog2().unwrap_or(0).saturating_sub(2);
    weight >> shift << shift
}

/// Moves an element from one key to another. `None` means that it is not in the set.
fn relocate<K: PartialEq, T: Ord>(
    set: &mut BTreeSet<T>,
    before: Option<K>,
    after: Option<K>,
    element: impl Fn(K) -> T,
) {
    if before == after {
        return;
    }
    if let Some(key) = before {
        set.remove(&element(key));
    }
    if let Some(key) = after {
        set.insert(element(key));
    }
}
