//! The clients whose messages the tests of commits count.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{Confirm, Login, Message, Queue};
use ciqadamq_tests::chatsync::{PATH, SHARED, send};
use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, Client, Outcome, Version, WAIT};
use serde_json::json;

use super::total;

pub const HTTP_GROUP_TOPIC: &str = "hooks";
const OFFLINE_TOPIC: &str = "chat/offline/m";
/// The time in which the pauses adjust to a new flow.
const WARM_UP: Duration = Duration::from_millis(200);
/// The flow reads each PUBACK this many messages later, so only an overloaded node makes it wait.
const OPEN_MAX: usize = 200;

/// So many messages at each tick.
#[derive(Clone, Copy)]
pub struct Pace(pub u32, pub Duration);

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Mqtt,
    Amqp,
    Http,
}

/// One node, and a superuser for its clients.
pub struct Site<'a> {
    pub node: &'a Broker,
    pub amqp: SocketAddr,
    pub root: &'a Account,
}

impl Site<'_> {
    /// Connects a backend. Each call publishes a stored message, and awaits its confirmation.
    pub fn backend(&self, protocol: Protocol) -> Box<dyn FnMut() + '_> {
        self.subscriber("offline", OFFLINE_TOPIC).disconnect();
        match protocol {
            Protocol::Mqtt => {
                let mut client = self.node.clean_client(self.root, "backend");
                Box::new(move || client.publish_ok(OFFLINE_TOPIC, "text", 1))
            }
            Protocol::Amqp => {
                let mut client = Login::from(self.root).connect(self.amqp).unwrap();
                client.declare(&Queue::durable("jobs")).unwrap();
                client.purge("jobs").unwrap();
                Box::new(move || assert_eq!(client.publish(&Message::direct("jobs", "text")).unwrap(), Confirm::Routed))
            }
            Protocol::Http => {
                let body = json!({"topic": OFFLINE_TOPIC, "payload": "text", "qos": 1});
                Box::new(move || assert_eq!(self.node.rest.post("/api/v1/publish", &body).status, 200))
            }
        }
    }

    /// Runs `work` while a publisher that awaits nothing sends to a connected persistent session.
    pub fn beside<T>(&self, Pace(burst, tick): Pace, work: impl FnOnce() -> T) -> T {
        let id = self.node.pid();
        let topic = &format!("chat/{id}/m");
        let mut phone = self.subscriber(&format!("phone-{id}"), topic);
        let mut publisher = self.node.clean_client(self.root, &format!("steady-{id}"));
        thread::scope(|scope| {
            // Dropping this ends the flow, also after a panic.
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || while phone.message().text() != "end" {});
            scope.spawn(move || {
                let message = Publish::new(topic, "text", 1);
                let mut open = Vec::new();
                for () in ticks(tick).take_while(|()| ended.try_recv() == Err(mpsc::TryRecvError::Empty)) {
                    open.extend((0..burst).map(|_| publisher.send_publish(&message)));
                    confirm(&mut publisher, &mut open, OPEN_MAX);
                }
                confirm(&mut publisher, &mut open, 0);
                publisher.publish_ok(topic, "end", 1);
            });
            thread::sleep(WARM_UP);
            work()
        })
    }

    /// The messages a second of a publisher that reacts to each confirmation after this time.
    pub fn distant_rate(&self, messages: usize, reaction: Duration) -> f64 {
        let mut publish = self.backend(Protocol::Mqtt);
        rate_of(messages, || {
            publish();
            thread::sleep(reaction);
        })
    }

    /// The round trips a second of two persistent sessions, each of which responds to the other's message.
    pub fn round_trip_rate(&self, trips: usize) -> f64 {
        let mut asking = self.subscriber("asking", "responses");
        let mut responding = self.subscriber("responding", "requests");
        rate_of(trips, || {
            asking.publish_ok("requests", "text", 1);
            responding.message();
            responding.publish_ok("responses", "text", 1);
            asking.message();
        })
    }

    /// The messages a second that a worker gets from one lane of a work queue.
    pub fn work_queue_rate(&self, messages: usize) -> f64 {
        assert!(self.node.rest.put(PATH, &json!({"work": {}})).status < 300);
        let mut worker = self.node.clean_client(self.root, "worker");
        send(&mut worker, 0..messages);
        worker.subscribe(&[SHARED]);
        let rate = rate_of(messages, || drop(worker.message()));
        worker.disconnect();
        rate
    }

    /// The same for an HTTP group.
    pub fn http_group_rate(&self, app: &Application, messages: usize) -> f64 {
        let mut publisher = self.node.clean_client(self.root, "hooks");
        app.respond(|_| None);
        publisher.publish_burst((0..messages).map(|_| Publish::new(HTTP_GROUP_TOPIC, "text", 1)));
        app.held(1);
        let (arrived, requests) = mpsc::channel();
        app.respond(move |_| arrived.send(()).ok().map(|()| 200));
        rate_of(messages, || requests.recv_timeout(WAIT).unwrap())
    }

    /// A new persistent session.
    fn subscriber(&self, client_id: &str, topic: &str) -> Client {
        let connect = self.root.connect(Version::V5, client_id).session_expiry(600);
        let (mut client, _) = self.node.connect_when_available(&connect);
        client.subscribe(&[topic]);
        client
    }
}

/// The commits for each message that these nodes store, while `publish` is called at this pace for `time`.
pub fn commits_per_message(
    nodes: &[Broker],
    time: Duration,
    Pace(burst, tick): Pace,
    mut publish: impl FnMut(),
) -> f64 {
    let stored = || nodes.iter().map(|node| total(node, "stored")).sum::<u32>();
    let stored_before = stored();
    let commits_before = total(&nodes[0], "commits");
    let began = Instant::now();
    for () in ticks(tick).take_while(|()| began.elapsed() < time) {
        (0..burst).for_each(|_| publish());
    }
    let messages = stored() - stored_before;
    f64::from(total(&nodes[0], "commits") - commits_before) / f64::from(messages)
}

/// Yields at once, and then at each multiple of `interval`.
pub fn ticks(interval: Duration) -> impl Iterator<Item = ()> {
    let began = Instant::now();
    (0..).map(move |number| thread::sleep((interval * number).saturating_sub(began.elapsed())))
}

/// The calls a second.
pub fn rate_of(calls: usize, mut call: impl FnMut()) -> f64 {
    let began = Instant::now();
    (0..calls).for_each(|_| call());
    calls as f64 / began.elapsed().as_secs_f64()
}

/// Reads the oldest PUBACKs, until at most `open_max` are left.
fn confirm(publisher: &mut Client, open: &mut Vec<u16>, open_max: usize) {
    let excess = open.len().saturating_sub(open_max);
    for packet_id in open.drain(..excess) {
        assert_eq!(publisher.finish_publish(1, packet_id), Outcome::Acked(0));
    }
}
