//! The model: MQTT's guarantees, checked against what the clients saw. It uses nothing from the crate under test.

use super::Coverage;
use super::workload::{CLIENTS, FIRST_WORKER};

pub const SITUATIONS: &[&str] = &["message", "job", "will", "resumed", "redelivered", "exclusive", "overflow"];

/// Each device is a consumer, and the workers together are the last one.
const GROUP: usize = FIRST_WORKER;
const CONSUMERS: usize = GROUP + 1;

fn consumers_of(topic: &str) -> &'static [usize] {
    match topic {
        "a/x" => &[0, 1],
        "a/y" => &[0, 1, 2],
        "b/y/z" => &[0, 2],
        "job" => &[0, GROUP],
        _ => &[0],
    }
}

/// A message or a Will. Its number is its content, and rises in the order in which clients act.
#[derive(Debug, Default)]
struct Sent {
    publisher: usize,
    topic: &'static str,
    is_exactly_once: bool,
    /// The consumers that had their SUBACK when it was first sent.
    subscribed: [bool; CONSUMERS],
    /// PUBACK, PUBREC, or CONNACK for a Will.
    is_acknowledged: bool,
    /// A DISCONNECT or a timely reconnect may cancel this Will.
    is_optional: bool,
    deliveries: [usize; CONSUMERS],
}

#[derive(Default)]
pub struct Checker {
    sent: Vec<Sent>,
    /// The Will of each connection, by client.
    wills: [Vec<usize>; CLIENTS],
    is_clean: [bool; CLIENTS],
    has_session: [bool; CLIENTS],
    subscribed: [bool; CONSUMERS],
    /// The highest message number, by consumer and publisher.
    latest: [[usize; CLIENTS]; CONSUMERS],
    /// First deliveries that came out of order. Only an overflow of the original copy excuses one.
    late: Vec<(usize, usize)>,
    lock_holder: Option<usize>,
    pub coverage: Coverage,
}

impl Checker {
    pub fn connecting(&mut self, client: usize, is_clean: bool, has_will_delay: bool) -> usize {
        let will = self.publishing(client, "will", true);
        (self.is_clean[client], self.sent[will].is_optional) = (is_clean, has_will_delay && !is_clean);
        self.wills[client].push(will);
        will
    }

    pub fn connected(&mut self, client: usize, is_present: bool) {
        if self.is_clean[client] {
            assert!(!is_present, "clean client {client} resumed a session");
        } else if std::mem::replace(&mut self.has_session[client], true) {
            assert!(is_present, "client {client} lost its session");
            self.count("resumed");
        }
        self.acknowledged(*self.wills[client].last().unwrap());
    }

    pub fn disconnecting(&mut self, client: usize) {
        self.sent[*self.wills[client].last().unwrap()].is_optional = true;
    }

    pub fn subscribed(&mut self, client: usize) {
        self.subscribed[client.min(GROUP)] |= !self.is_clean[client];
    }

    /// Once this is true, no SUBSCRIBE replays Retained Messages, which this model would take for repeats.
    pub fn have_devices_subscribed(&self) -> bool {
        !self.subscribed[..GROUP].contains(&false)
    }

    pub fn publishing(&mut self, publisher: usize, topic: &'static str, is_exactly_once: bool) -> usize {
        self.sent.push(Sent { publisher, topic, is_exactly_once, subscribed: self.subscribed, ..Sent::default() });
        self.sent.len() - 1
    }

    pub fn acknowledged(&mut self, number: usize) {
        self.sent[number].is_acknowledged = true;
    }

    pub fn locked(&mut self, client: usize) {
        assert_eq!(self.lock_holder.replace(client), None, "two exclusive holders");
        self.count("exclusive");
    }

    pub fn unlocking(&mut self, client: usize) {
        self.lock_holder.take_if(|holder| *holder == client);
    }

    pub fn delivered(&mut self, client: usize, number: usize) {
        let (consumer, sent) = (client.min(GROUP), &mut self.sent[number]);
        assert!(consumers_of(sent.topic).contains(&consumer), "misrouted to {client}: {sent:?}");
        sent.deliveries[consumer] += 1;
        let latest = &mut self.latest[consumer][sent.publisher];
        let situation = if sent.deliveries[consumer] > 1 {
            assert!(!sent.is_exactly_once, "delivered twice: {number} {sent:?}");
            "redelivered"
        } else if sent.topic == "will" {
            let next_connection = self.wills[sent.publisher].iter().find(|will| **will > number);
            assert!(next_connection.is_none_or(|next| *latest < *next), "Will after a newer message: {sent:?}");
            "will"
        } else if consumer == GROUP {
            "job"
        } else {
            // A publisher may repeat a QoS 1 message whose first copy preceded the subscription.
            if number < *latest && (sent.subscribed[consumer] || sent.is_exactly_once) {
                self.late.push((consumer, number));
            }
            *latest = number.max(*latest);
            "message"
        };
        self.count(situation);
    }

    /// `dropped` lists the reported overflows, in runs with small queues.
    pub fn finish(&mut self, dropped: &[(&str, &str)], has_clean_workers: bool) {
        let parse = |(to, text): &(&str, &str)| (to.parse().unwrap_or(GROUP).min(GROUP), text.parse().unwrap());
        let dropped: Vec<(usize, usize)> = dropped.iter().map(parse).collect();
        dropped.iter().for_each(|_| self.count("overflow"));
        for late in &self.late {
            assert!(dropped.contains(late), "reordered: {late:?} {:?}", self.sent[late.1]);
        }
        for (number, sent) in self.sent.iter().enumerate() {
            for &consumer in consumers_of(sent.topic) {
                let (was_dropped, deliveries) = (dropped.contains(&(consumer, number)), sent.deliveries[consumer]);
                // A QoS 2 message ends with the session that it may have been sent to (MQTT-4.8.2-5).
                let may_end = consumer == GROUP && sent.is_exactly_once && has_clean_workers;
                if self.wills[sent.publisher].last() == Some(&number) {
                    assert_eq!(deliveries, 0, "Will of a live connection: {sent:?}");
                } else if was_dropped {
                    assert!(deliveries == 0 || !sent.is_exactly_once, "evicted in flight: {sent:?}");
                } else if sent.is_acknowledged && sent.subscribed[consumer] && !sent.is_optional && !may_end {
                    assert!(deliveries > 0, "lost for {consumer}: {number} {sent:?}");
                }
            }
        }
    }

    fn count(&mut self, situation: &'static str) {
        *self.coverage.entry(situation).or_default() += 1;
    }
}
