//! Counts the work that the consumers of a [`crate::SharedQueue`] have ahead of them.
//!
//! The state does not count the messages that leave a queue. An observer notes [`State::last_id`] with the queue's length
//! instead, and later asks how many of those messages are left.

use crate::amqp::Order;
use crate::sessions::QueueRef;
use crate::{PayloadId, ShareId, State};

/// The messages that wait in a queue. Those of a work queue include the ones that its members hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outstanding {
    /// All of them.
    pub messages: u64,
    /// Those that are not parked, and do not wait because of a failure.
    pub due: u64,
}

impl State {
    /// `None` if the queue does not tell old messages from new ones. That is so with priorities, and with events outside
    /// a work queue, which have the age of their messages.
    ///
    /// This visits the held messages and the failing lanes of a work queue.
    pub fn outstanding(&self, id: ShareId) -> Option<Outstanding> {
        let queue = self.data.queue_ref(id).filter(|queue| is_sorted_by_age(*queue))?;
        let waiting = queue.backlog().items().len();
        let Some(scheduler) = queue.share().and_then(|share| share.work.as_ref()).map(|work| &work.scheduler) else {
            return Some(Outstanding { messages: waiting as u64, due: waiting as u64 });
        };
        let messages = waiting + scheduler.held_len();
        let due = waiting.saturating_sub(scheduler.delayed_len()) + scheduler.held_fresh().count();
        Some(Outstanding { messages: messages as u64, due: due as u64 })
    }

    /// The number of the [outstanding](Self::outstanding) messages that existed when [`Self::last_id`] had this value.
    pub fn outstanding_up_to(&self, id: ShareId, last_id: u64) -> u64 {
        let Some(queue) = self.data.queue_ref(id) else { return 0 };
        let waiting = queue.backlog().items().position_behind(Order::new(0, (PayloadId(last_id), u32::MAX)));
        let held = queue.share().into_iter().flat_map(|share| &share.work).flat_map(|work| work.scheduler.held());
        (waiting + held.filter(|(_, place)| *place <= last_id).count()) as u64
    }
}

fn is_sorted_by_age(queue: QueueRef<'_>) -> bool {
    let items = queue.backlog().items();
    match queue.share().and_then(|share| share.work.as_ref()) {
        Some(work) => !work.is_adopting,
        None => items.sums().events.messages == 0 && items.front().is_none_or(|first| first.level() == 0),
    }
}
