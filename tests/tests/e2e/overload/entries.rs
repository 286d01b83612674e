//! An entry of the session log has a limited cost, in time and in memory.

mod repeats;
mod searches;
mod subscriptions;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{self, Event, Packet, Publish};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cgroup, Client, Version};

/// Catches a hang of a long check.
const PATIENCE: Duration = Duration::from_secs(300);
/// The sizes of the nodes in the long checks.
const SMALL: u64 = 256 << 20;
const LARGE: u64 = 1 << 30;

/// The recommended site, under a real limit of memory.
fn chat_site(cgroup: &Cgroup, memory_bytes: u64) -> BrokerOptions {
    let preset = BrokerOptions::new().set("preset.name", "chat").set("preset.memory", memory_bytes as i64);
    preset.set("preset.disk", "20GB").set("api.tokens.backend", false).cgroup(cgroup)
}

/// The topics sort by their numbers.
fn topic_of(number: usize) -> String {
    format!("fanout/{number:06}/state")
}

/// Publishes Retained Messages that every user may read, and returns their publisher.
fn retain(broker: &Broker, count: usize) -> Client {
    let mut backend =
        broker.connect(&broker.superuser("backend").connect(Version::V5, "backend").keep_alive(0)).accepted().0;
    backend.publish_burst((0..count).map(|number| Publish::new(topic_of(number), number.to_string(), 1).retained()));
    backend
}

/// Connects with a Client Identifier that says whether the session is persistent.
fn device(broker: &Broker, user: &Account, is_persistent: bool) -> Client {
    let login = user.connect(Version::V5, &format!("{}-{is_persistent}", user.userid)).keep_alive(0);
    broker.connect(&if is_persistent { login.persistent(3600) } else { login }).accepted().0
}

/// Sends one SUBSCRIBE at QoS 1, and does not wait for the response.
fn send_subscribe(client: &mut Client, filters: &[impl AsRef<str>]) {
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_ref(), 1)).collect();
    let id = client.packet_id();
    client.send(&mqtt::subscribe(Version::V5, id, &filters));
}

/// Sends one SUBSCRIBE at QoS 1, and waits until all its filters are granted.
#[track_caller]
fn subscribe(client: &mut Client, filters: &[impl AsRef<str>]) {
    send_subscribe(client, filters);
    match client.next(PATIENCE) {
        Event::Packet(Packet::Suback { codes, .. }) => assert!(codes == vec![1; filters.len()], "{codes:?}"),
        other => panic!("in place of SUBACK: {other:?}"),
    }
}

/// Receives the first Retained Messages of [`retain`], in their order.
#[track_caller]
fn expect_retained(client: &mut Client, count: usize) {
    for number in 0..count {
        let message = client.message_within(PATIENCE).unwrap();
        assert_eq!((message.topic, message.retain), (topic_of(number), true));
    }
}

fn dropped(broker: &Broker) -> usize {
    broker.rest.metric("ciqadamq_messages_dropped_total", &["queue_full"]) as usize
}

/// Runs `work` beside a chat through the log, and prints how long the work and the slowest text took.
fn beside_a_chat(broker: &Broker, what: &str, work: impl FnOnce()) {
    static CHATS: AtomicUsize = AtomicUsize::new(0);
    let user = broker.superuser(&format!("chatter{}", CHATS.fetch_add(1, Ordering::Relaxed)));
    let topic = format!("chat/{}/text", user.userid);
    let mut sender = device(broker, &user, false);
    let mut receiver = device(broker, &user, true);
    receiver.subscribe(&[&topic]);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let chat = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                let sent = Instant::now();
                sender.publish_ok(&topic, "text", 1);
                receiver.expect(&topic, "text");
                longest = longest.max(sent.elapsed());
                thread::sleep(Duration::from_millis(20));
            }
            longest
        });
        let began = Instant::now();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        let took = began.elapsed();
        is_done.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let (longest, peak_kb) = (chat.join().unwrap(), broker.peak_kb());
        println!("{what}: {took:.1?}, the slowest text {longest:.1?}, peak resident memory {peak_kb:?} kB");
    });
}
