//! What keeps a worker from working, for the list of problems.

use std::time::{Duration, Instant};

use crate::timers;

/// A trouble is listed once it has lasted this long, so that a short restart of Kafka is no problem.
const GRACE: Duration = Duration::from_secs(10);

/// Why a worker does not get on. No text has a secret, a time or a counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// librdkafka creates no client, for these reasons.
    Properties(String),
    /// No server responds.
    Unreachable,
    /// The TLS handshake fails.
    Tls,
    /// Kafka refuses the login.
    Login,
    /// Records wait, and Kafka reports no error.
    Unconfirmed,
    /// Kafka refuses records for this reason.
    Write(String),
    /// Kafka refuses the time in the records.
    Clock,
    /// A topic is held because it calls records without a key invalid.
    NoKey {
        /// The Kafka topic.
        name: String,
    },
    /// A topic is held because it is missing or forbidden.
    Topic {
        /// The Kafka topic.
        name: String,
        /// Kafka's error.
        reason: String,
        /// Whether its messages wait for as long as it takes.
        waits: bool,
    },
    /// The consumer group has assigned nothing.
    Unassigned,
    /// A consumer cannot read its topic.
    Read {
        /// The Kafka topic.
        topic: String,
        /// Kafka's error.
        reason: String,
    },
}

/// The troubles that begin and end together. An earlier part explains the later ones.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    /// Reaching Kafka at all.
    Connection,
    /// Writing or reading records.
    Records,
    /// The [held topics](crate::egress::Holds).
    Topics,
}

/// The current trouble of each [`Part`], and since when that part has had one.
#[derive(Default)]
pub struct Status([Option<(Trouble, Instant)>; 3]);

impl Trouble {
    /// The rest of a sentence that starts with the bridge.
    pub fn fact(&self) -> String {
        match self {
            Self::Properties(reasons) => format!("cannot start its client: {reasons}"),
            Self::Unreachable => "cannot reach Kafka".into(),
            Self::Tls => "cannot complete the TLS handshake with Kafka".into(),
            Self::Login => "cannot log in to Kafka".into(),
            Self::Unconfirmed => "gets no confirmations from Kafka".into(),
            Self::Write(reason) => format!("cannot write to Kafka: {reason}"),
            Self::Clock => "has its records refused for their timestamps".into(),
            Self::NoKey { name } => format!("has a record without a key that the Kafka topic {name} calls invalid"),
            Self::Topic { name, reason, .. } => format!("cannot write to the Kafka topic {name}: {reason}"),
            Self::Unassigned => "gets no partitions from its consumer group".into(),
            Self::Read { topic, reason } => format!("cannot read the Kafka topic {topic}: {reason}"),
        }
    }

    /// What the operator should do.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Properties(_) => {
                "Correct the bridge's properties until `ciqadamq check-config` passes, and restart the node."
            }
            Self::Unreachable => {
                "Start Kafka, or correct the bridge's servers and security.protocol. The nodes' logs have the details."
            }
            Self::Tls => "Check Kafka's certificate and the bridge's ssl properties. The nodes' logs have the details.",
            Self::Login => "Check the Kafka user and the bridge's sasl properties. The nodes' logs have the details.",
            Self::Unconfirmed => {
                "Check that the topic has enough in-sync replicas, and that the nodes reach its leaders."
            }
            Self::Write(_) => "Check the entry's remote.topic, the Kafka user's rights, and Kafka's log.",
            Self::Clock => "Correct the clocks of the nodes and of Kafka, or the topic's limits for timestamps.",
            Self::NoKey { .. } => {
                "Set the entry's remote.key and restart the nodes, or turn off the topic's compaction. \
                 If only some records are invalid, they are set aside once the topic takes a later one."
            }
            Self::Topic { waits: true, .. } => {
                "Create the topic and the entry's partition, or let the Kafka user write there. Its messages wait. \
                 With a wildcard, 4,096 of them stop the entry's other topics too. If you have deleted the topic for \
                 good, stop its publishers, and create it again until the queue is empty."
            }
            Self::Topic { waits: false, .. } => {
                "Create the topic and the entry's partition, or let the Kafka user write there. \
                 After 30 s, a durable entry parks its messages, and any other drops them."
            }
            Self::Unassigned => "Check the consumer group and its coordinator in Kafka.",
            Self::Read { .. } => {
                "Check that the topic exists, and the rights and offsets of the entry's consumer group."
            }
        }
    }

    /// Whether this is only an effect of another trouble.
    fn follows_from(&self, cause: &Self) -> bool {
        match self {
            Self::Unreachable => matches!(cause, Self::Tls | Self::Login),
            Self::Unconfirmed | Self::Unassigned => true,
            _ => false,
        }
    }
}

impl Status {
    /// Notes a trouble. It replaces the part's current one, unless it follows from that.
    pub fn note(&mut self, part: Part, trouble: Trouble, now: Instant) {
        match &mut self.0[part as usize] {
            Some((current, _)) if trouble.follows_from(current) => {}
            Some((current, _)) => *current = trouble,
            vacant => *vacant = Some((trouble, now)),
        }
    }

    /// Notes that a part works.
    pub fn clear(&mut self, part: Part) {
        self.0[part as usize] = None;
    }

    /// Whether a part has a trouble, however recent.
    pub fn is_troubled(&self, part: Part) -> bool {
        self.0[part as usize].is_some()
    }

    /// The trouble that the operator must act on.
    pub fn listed(&self, now: Instant) -> Option<&Trouble> {
        let is_due = |(trouble, since): &(Trouble, Instant)| {
            matches!(trouble, Trouble::Properties(_)) || now.duration_since(*since) >= timers::effective(GRACE)
        };
        // The records of a busy entry are nearly always unconfirmed for a moment, which explains nothing.
        let mut troubles = self.0.iter().flatten().filter(|noted| is_due(noted) || noted.0 != Trouble::Unconfirmed);
        troubles.clone().any(is_due).then(|| troubles.next()).flatten().map(|(trouble, _)| trouble)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_trouble_is_listed_and_by_its_cause() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let mut status = Status::default();
        status.note(Part::Records, Trouble::Unconfirmed, at(0));
        status.note(Part::Connection, Trouble::Login, at(1));
        status.note(Part::Connection, Trouble::Unreachable, at(2));
        assert_eq!(status.listed(at(9)), None);
        assert_eq!(status.listed(at(10)), Some(&Trouble::Login));

        status.clear(Part::Connection);
        status.note(Part::Records, Trouble::Clock, at(11));
        status.note(Part::Records, Trouble::Unconfirmed, at(12));
        assert_eq!(status.listed(at(12)), Some(&Trouble::Clock));
        status.clear(Part::Records);
        assert_eq!(status.listed(at(99)), None);

        let held = Trouble::NoKey { name: "compacted".into() };
        status.note(Part::Topics, held.clone(), at(100));
        status.note(Part::Records, Trouble::Unconfirmed, at(110));
        assert_eq!(status.listed(at(110)), Some(&held));
    }
}
