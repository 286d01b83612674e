//! The steps that each text must take. A text is finished when no queue of the broker has anything left of it, except
//! those of the offline devices.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::people::{DEVICES, Recipients, is_online};
use crate::mqtt::ANSWER;

/// The last level of a user's topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Channel {
    Inbox,
    /// The sender's copy of a private text.
    Sent,
    Room,
    /// The tick for a private text.
    Delivered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// The backend has published the text.
    Route,
    /// An online device has got a message.
    Arrival { device: usize, channel: Channel },
    /// The backend has handled a receipt.
    Receipt { user: usize, channel: Channel },
    /// The backend has handled a push event.
    Push { user: usize, channel: Channel },
}

/// The times of a text since its publish. Each is that of the last such step, if the text has one.
#[derive(Default)]
pub struct Times {
    /// The arrival on a recipient's device.
    pub delivery: Option<Duration>,
    /// The arrival of a private text's copy on a device of the sender.
    pub own_copy: Option<Duration>,
    /// The end of a private text's push.
    pub private_push: Option<Duration>,
}

struct Text {
    sent: Instant,
    missing: HashSet<Step>,
    times: Times,
}

#[derive(Default)]
pub struct Ledger {
    sent: Cell<usize>,
    unfinished: RefCell<HashMap<usize, Text>>,
    /// In the order of their ends.
    finished: RefCell<Vec<(Instant, Times)>>,
    /// The messages that must wait in each device's queue, for each offline user.
    queued: RefCell<HashMap<usize, usize>>,
    steps: Cell<usize>,
    extra: Cell<usize>,
    has_finished: Notify,
}

impl Channel {
    pub fn name(self) -> &'static str {
        match self {
            Self::Inbox => "inbox",
            Self::Sent => "sent",
            Self::Room => "room",
            Self::Delivered => "delivered",
        }
    }

    pub fn of(topic: &str) -> anyhow::Result<Self> {
        let mut all = [Self::Inbox, Self::Sent, Self::Room, Self::Delivered].into_iter();
        all.find(|channel| topic.ends_with(channel.name())).with_context(|| format!("nobody publishes to `{topic}`"))
    }
}

impl Ledger {
    /// Enters a text that is sent now, and returns its number.
    pub fn open(&self, sender: usize, recipients: &Recipients) -> usize {
        let mut missing = HashSet::from([Step::Route]);
        let mut expect = |user: usize, channel: Channel| {
            if is_online(user) {
                missing.extend((user * DEVICES..(user + 1) * DEVICES).map(|device| Step::Arrival { device, channel }));
                missing.insert(Step::Receipt { user, channel });
            } else {
                missing.insert(Step::Push { user, channel });
                *self.queued.borrow_mut().entry(user).or_default() += 1;
            }
        };
        match recipients {
            Recipients::Room(members) => members.clone().for_each(|user| expect(user, Channel::Room)),
            &Recipients::Person(user) => {
                expect(sender, Channel::Sent);
                expect(user, Channel::Inbox);
                if is_online(user) {
                    expect(sender, Channel::Delivered);
                }
            }
        }
        let number = self.sent.replace(self.sent.get() + 1);
        self.unfinished.borrow_mut().insert(number, Text { sent: Instant::now(), missing, times: Times::default() });
        number
    }

    /// Records a step. The broker may repeat what it sends to the backend, but not a message for a connected device.
    pub fn take(&self, number: usize, step: Step) -> anyhow::Result<()> {
        let mut unfinished = self.unfinished.borrow_mut();
        let text = unfinished.get_mut(&number).and_then(|text| text.missing.remove(&step).then_some(text));
        let Some(text) = text else {
            ensure!(!matches!(step, Step::Arrival { .. }), "text {number} is repeated or misdirected: {step:?}");
            self.extra.update(|extra| extra + 1);
            return Ok(());
        };
        self.steps.update(|steps| steps + 1);
        let time = Some(text.sent.elapsed());
        match step {
            Step::Arrival { channel: Channel::Inbox | Channel::Room, .. } => text.times.delivery = time,
            Step::Arrival { channel: Channel::Sent, .. } => text.times.own_copy = time,
            Step::Push { channel: Channel::Inbox, .. } => text.times.private_push = time,
            _ => {}
        }
        if text.missing.is_empty() {
            self.finished.borrow_mut().extend(unfinished.remove(&number).map(|text| (Instant::now(), text.times)));
            self.has_finished.notify_one();
        }
        Ok(())
    }

    /// Waits until at most `allowed` texts are unfinished, for as long as any text takes a step.
    pub async fn wait_for(&self, allowed: impl Fn() -> usize) -> anyhow::Result<()> {
        while self.unfinished.borrow().len() > allowed() {
            let steps = self.steps.get();
            let is_late = timeout(ANSWER, self.has_finished.notified()).await.is_err();
            ensure!(!is_late || self.steps.get() > steps, "{}", self.describe_loss());
        }
        Ok(())
    }

    /// The number of texts that have finished during the last `period`, and after [`Self::take_finished`].
    pub fn finished_within(&self, period: Duration) -> usize {
        let finished = self.finished.borrow();
        finished.len() - finished.partition_point(|(end, _)| end.elapsed() > period)
    }

    /// The texts that have finished since the last call.
    pub fn take_finished(&self) -> Vec<Times> {
        self.finished.take().into_iter().map(|(_, times)| times).collect()
    }

    /// The messages that each of an offline user's devices must have in its queue.
    pub fn queued(&self, user: usize) -> usize {
        self.queued.borrow().get(&user).copied().unwrap_or_default()
    }

    /// The texts and events that the backend has got twice, and the push events for online users.
    pub fn extra(&self) -> usize {
        self.extra.get()
    }

    fn describe_loss(&self) -> String {
        let unfinished = self.unfinished.borrow();
        let steps: Vec<_> = unfinished.values().flat_map(|text| &text.missing).take(5).collect();
        format!("{} texts are stuck, and lack steps such as {steps:?}", unfinished.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_finished_only_by_all_its_steps_and_reaches_a_device_once() {
        let ledger = Ledger::default();
        let number = ledger.open(0, &Recipients::Person(2));
        let copy = |device| Step::Arrival { device, channel: Channel::Sent };
        let push = Step::Push { user: 2, channel: Channel::Inbox };
        for step in [Step::Route, copy(0), copy(1), push, push] {
            ledger.take(number, step).unwrap();
        }
        assert!(ledger.take(number, copy(1)).is_err());
        assert_eq!(ledger.extra(), 1);
        assert!(ledger.take_finished().is_empty(), "the copy's receipt still waits in its queue");

        ledger.take(number, Step::Receipt { user: 0, channel: Channel::Sent }).unwrap();
        assert_eq!(ledger.take_finished().len(), 1);
        assert_eq!(ledger.queued(2), 1);
    }
}
