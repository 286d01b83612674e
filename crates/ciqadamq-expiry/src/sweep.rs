//! Removes expired messages from the queues of offline sessions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dashmap::DashMap;
use parking_lot::Mutex;
use prometheus::IntCounter;
use rmqtt::session::Session;
use rmqtt::types::{MessageQueueType, Publish, TimestampMillis};
use rmqtt::utils::timestamp_millis;

/// The offline sessions of this node.
pub(crate) struct Offline {
    cap: Duration,
    expired: IntCounter,
    /// Keyed by Client Identifier, so that a new session replaces one that was taken over without a hook. The keys are
    /// copies, because rmqtt's strings would keep the whole CONNECT in memory.
    queues: DashMap<Box<str>, Arc<Waiting>>,
}

struct Waiting {
    /// The connection's start time, which distinguishes the sessions of one client.
    of: TimestampMillis,
    queue: MessageQueueType,
    times: Mutex<Times>,
}

struct Times {
    /// Everything in the queue is at least as old as this.
    newest: Instant,
    /// When the session's task last removed expired messages.
    looked: Instant,
}

impl Offline {
    pub(crate) fn new(cap: Duration, expired: IntCounter) -> Self {
        Self { cap, expired, queues: DashMap::new() }
    }

    /// Starts tracking the queue of a session whose client has disconnected.
    pub(crate) fn went(&self, session: &Session) {
        let now = Instant::now();
        let times = Mutex::new(Times { newest: now, looked: now });
        let waiting = Waiting { of: session.id.create_time, queue: session.deliver_queue().clone(), times };
        self.queues.insert((&*session.id.client_id).into(), Arc::new(waiting));
    }

    /// Stops tracking a session that is online again or has ended, or an older session of the same client.
    pub(crate) fn forget(&self, session: &Session) {
        self.queues.remove_if(&*session.id.client_id, |_, waiting| waiting.of <= session.id.create_time);
    }

    /// A message is about to be pushed; called in the session's own task.
    pub(crate) fn arrived(&self, session: &Session) {
        let known = self.queues.get(&*session.id.client_id).map(|waiting| waiting.value().clone());
        let Some(waiting) = known.filter(|waiting| waiting.of == session.id.create_time) else {
            return self.went(session);
        };
        let mut times = waiting.times.lock();
        let now = Instant::now();
        times.newest = now;
        // Removing expired messages cycles through the whole queue, so do it only occasionally.
        if now.duration_since(times.looked) >= self.cap / 8 {
            times.looked = now;
            self.turn_over(&waiting.queue);
        }
    }

    /// Drops the expired messages and keeps the others in order.
    fn turn_over(&self, queue: &MessageQueueType) {
        let (now, cap) = (timestamp_millis(), self.cap.as_millis() as i64);
        for _ in 0..queue.len() {
            let Some((from, publish)) = queue.pop() else { break };
            if is_expired(&publish, now, cap) {
                self.expired.inc();
            } else if queue.push((from, publish)).is_err() {
                // Unreachable, because only this task pushes. Log it anyway, since a message would be lost.
                tracing::error!("a queue filled while it was being swept");
            }
        }
    }

    /// Empties the queues that have received nothing for a whole cap. Returns the number of messages removed.
    pub(crate) fn sweep(&self) -> u64 {
        let idle: Vec<_> = self
            .queues
            .iter()
            .filter(|waiting| !waiting.queue.is_empty() && waiting.times.lock().newest.elapsed() > self.cap)
            .map(|waiting| waiting.value().clone())
            .collect();
        // Forget idle, empty queues. No hook reports a takeover, which moves the messages to the new session.
        self.queues.retain(|_, w| !w.queue.is_empty() || w.times.lock().newest.elapsed() <= self.cap);
        let mut swept = 0;
        for waiting in idle {
            // The lock keeps an arriving message out of the queue until we are done, see `arrived`.
            let times = waiting.times.lock();
            if times.newest.elapsed() <= self.cap {
                continue;
            }
            while waiting.queue.pop().is_some() {
                swept += 1;
            }
        }
        self.expired.inc_by(swept);
        swept
    }
}

fn is_expired(publish: &Publish, now: i64, cap: i64) -> bool {
    let interval = publish.properties.as_ref().and_then(|p| p.message_expiry_interval);
    let interval = interval.map_or(cap, |i| i64::from(i.get()) * 1000).min(cap);
    publish.create_time.is_some_and(|created| now - created >= interval)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rmqtt::codec::types::{Publish as Packet, QoS};
    use rmqtt::types::{ClientId, From, Id, MessageQueue};

    fn message(topic: &str, age: i64) -> (From, Publish) {
        let packet = Packet {
            dup: false,
            retain: false,
            qos: QoS::AtLeastOnce,
            topic: topic.into(),
            packet_id: None,
            payload: Default::default(),
            properties: None,
        };
        let from = From::from_custom(Id::from(1, ClientId::from_static("p")));
        (from, Publish::from(packet).create_time(timestamp_millis() - age))
    }

    fn offline() -> Offline {
        Offline::new(Duration::from_secs(10), IntCounter::new("x", "x").unwrap())
    }

    #[test]
    fn cycling_a_queue_drops_expired_messages_and_keeps_the_order() {
        let queue: MessageQueueType = Arc::new(MessageQueue::new(10));
        for (topic, age) in [("a", 20_000), ("b", 1), ("c", 10_001), ("d", 2), ("e", 3)] {
            queue.push(message(topic, age)).unwrap();
        }
        let offline = offline();
        offline.turn_over(&queue);
        let left: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|(_, p)| p.topic.to_string()).collect();
        assert_eq!(left, ["b", "d", "e"]);
        assert_eq!(offline.expired.get(), 2);
    }

    #[test]
    fn a_queue_is_emptied_only_when_nothing_arrived_for_a_whole_cap() {
        let offline = offline();
        for (name, idle) in [("idle", 11), ("busy", 9)] {
            let queue: MessageQueueType = Arc::new(MessageQueue::new(10));
            queue.push(message(name, 0)).unwrap();
            let newest = Instant::now().checked_sub(Duration::from_secs(idle)).unwrap();
            let waiting = Waiting { of: 1, queue, times: Mutex::new(Times { newest, looked: newest }) };
            offline.queues.insert(name.into(), Arc::new(waiting));
        }
        assert_eq!(offline.sweep(), 1);
        assert_eq!(offline.sweep(), 0);
        let left: usize = offline.queues.iter().map(|w| w.queue.len()).sum();
        assert_eq!(left, 1);
    }
}
