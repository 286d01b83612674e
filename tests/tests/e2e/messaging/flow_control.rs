//! Flow control: a client that keeps reading loses nothing, and one that stops affects nobody else.

use std::collections::HashSet;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::{Publish, kind, publish};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Message, Version, eventually, mosquitto};

const TOPIC: &str = "chat/ua/data";
/// Session Expiry Intervals of a clean and a persistent session.
const EXPIRIES: [u32; 2] = [0, 600];

fn backend(broker: &Broker) -> Client {
    let connect = broker.superuser("root").connect(Version::V5, "backend").keep_alive(600);
    broker.connect(&connect).accepted().0
}

fn subscribed(broker: &Broker, connect: &Connect) -> Client {
    let (mut client, _) = broker.connect(connect).accepted();
    client.subscribe(&["chat/ua/#"]);
    client
}

/// QoS 1 messages whose payload is their number and `padding` more bytes.
fn numbered(numbers: Range<usize>, padding: usize) -> impl Iterator<Item = Publish> {
    numbers.map(move |n| Publish::new(TOPIC, format!("{n} {}", "x".repeat(padding)), 1))
}

fn number(message: &Message) -> usize {
    message.text().split(' ').next().unwrap().parse().unwrap()
}

#[track_caller]
fn expect_numbers(client: &mut Client, numbers: Range<usize>) {
    for n in numbers {
        assert_eq!(number(&client.message()), n);
    }
}

#[test]
fn messages_of_one_connection_share_commits_and_are_acknowledged_in_order() {
    let broker = Broker::start_default();
    let mut phone = subscribed(&broker, &broker.user("ua").connect(Version::V5, "phone").persistent(600));
    let connect = broker.superuser("root").connect(Version::V5, "backend").persistent(600);
    let (mut backend, _) = broker.connect(&connect).accepted();
    let commits = || broker.rest.metric("ciqadamq_session_store_commits_total", &[]);
    for qos in [1, 2] {
        let before = commits();
        // A message without subscribers needs no commit, but its acknowledgement must wait for its turn.
        let messages = numbered(0..900, 0).chain([Publish::new("nobody", "", 1)]).chain(numbered(900..999, 0));
        backend.publish_burst(messages.map(|message| Publish { qos, ..message }));
        let used = commits() - before;
        // QoS 2 stores the PUBREL as well.
        assert!((1.0..500.0 * f64::from(qos)).contains(&used), "{used} commits for 1,000 messages at QoS {qos}");
        expect_numbers(&mut phone, 0..999);
        assert!(phone.ping());
    }
}

fn burst_reaches_mosquitto_sub(options: BrokerOptions, args: &[&str]) {
    const COUNT: usize = 10_000;
    let broker = Broker::start(options.set("limits.lag_secs", 600));
    let subscriber = mosquitto::Subscriber::start(&broker, &broker.user("ua"), args);
    let mut backend = backend(&broker);
    // The pause puts the publisher ahead, however slow the broker's build is.
    subscriber.paused(|| backend.publish_burst(numbered(0..COUNT / 2, 0)));
    backend.publish_burst(numbered(COUNT / 2..COUNT, 0).chain([Publish::new(TOPIC, "end", 1)]));
    let received = subscriber.until("end");
    assert_eq!(received.len(), COUNT);
    for (n, payload) in received.iter().enumerate() {
        assert_eq!(payload.trim(), n.to_string());
    }
}

#[test]
fn burst_reaches_a_clean_subscriber() {
    burst_reaches_mosquitto_sub(BrokerOptions::new(), &["-t", TOPIC]);
}

#[test]
fn burst_reaches_a_persistent_subscriber() {
    burst_reaches_mosquitto_sub(BrokerOptions::new(), &["-t", TOPIC, "-c"]);
}

#[test]
fn burst_reaches_a_subscriber_without_logins_acl_and_persistence() {
    let options = BrokerOptions::new().set("auth.disabled", true).set("acl.enabled", false);
    burst_reaches_mosquitto_sub(options.set("mqtt.persist_messages", false), &["-t", TOPIC, "-c"]);
}

#[test]
fn queue_length_limits_only_offline_sessions() {
    for persist in [true, false] {
        let broker =
            Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 10).set("mqtt.persist_messages", persist));
        let ua = broker.user("ua");
        let connect = |name: &str, expiry| ua.connect(Version::V5, name).persistent(expiry).receive_maximum(1);
        let online = EXPIRIES.map(|expiry| subscribed(&broker, &connect(&format!("online{expiry}"), expiry)));
        subscribed(&broker, &connect("offline", 600)).disconnect();
        broker.rest.wait_offline("offline");
        backend(&broker).publish_burst(numbered(0..100, 0));
        for mut client in online {
            expect_numbers(&mut client, 0..100);
        }
        expect_numbers(&mut broker.connect(&connect("offline", 600)).accepted().0, 90..100);
    }
}

#[test]
fn online_queue_keeps_the_newest_messages_within_its_byte_limit() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_bytes", "1MB").set("mqtt.max_mqueue_len", 10));
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    let dropped = || broker.rest.metric("ciqadamq_messages_dropped_total", &[]) as usize;
    for expiry in EXPIRIES {
        let before = dropped();
        let mut phone =
            subscribed(&broker, &ua.connect(Version::V5, "phone").session_expiry(expiry).receive_maximum(1));
        backend.publish_burst(numbered(0..200, 20_000).chain([Publish::new(TOPIC, "end", 1)]));
        // 1 MB holds 52 of these messages, and one more is in flight.
        eventually("the excess is dropped", || (dropped() - before >= 200 - 54).then_some(()));
        let received: Vec<_> = phone.until(TOPIC, "end").iter().map(number).collect();
        assert!((45..=54).contains(&received.len()), "Session Expiry {expiry}: {received:?}");
        assert!(received.is_sorted() && received.ends_with(&[198, 199]), "Session Expiry {expiry}: {received:?}");
    }
}

#[test]
fn stalled_devices_hold_up_neither_the_backend_nor_other_devices() {
    let broker = Broker::start(
        BrokerOptions::new()
            .set("mqtt.max_mqueue_bytes", "1MB")
            .set("mqtt.max_mqueue_len", 10)
            .set("limits.lag_secs", 0),
    );
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    let connect = |expiry| ua.connect(Version::V5, &format!("stalled{expiry}")).session_expiry(expiry);
    let _stalled = EXPIRIES.map(|expiry| subscribed(&broker, &connect(expiry)));
    let mut phone = subscribed(&broker, &ua.connect(Version::V5, "phone"));
    // 12 MB fill the socket buffers and the queues of the stalled devices.
    for first in (0..600).step_by(20) {
        backend.publish_burst(numbered(first..first + 20, 20_000));
        expect_numbers(&mut phone, first..first + 20);
    }
}

#[test]
fn wildcard_subscription_gets_3000_retained_messages_through_a_small_window() {
    const COUNT: usize = 3000;
    let broker = Broker::start(BrokerOptions::new().set("mqtt.durability", "interval"));
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    backend.publish_burst((0..COUNT).map(|n| Publish::new(format!("chat/ua/{n}"), n.to_string(), 1).retained()));
    for expiry in EXPIRIES {
        let mut phone =
            subscribed(&broker, &ua.connect(Version::V5, "phone").session_expiry(expiry).receive_maximum(20));
        // This is a slow first round trip, which lets the broker run ahead of the acknowledgements.
        thread::sleep(Duration::from_secs(1));
        let mut seen = [false; COUNT];
        for n in 0..COUNT {
            let message = phone.message_within(ciqadamq_tests::WAIT);
            let message =
                message.unwrap_or_else(|event| panic!("Session Expiry {expiry}: {event:?} after {n} messages"));
            assert!(message.retain && !std::mem::replace(&mut seen[number(&message)], true), "{message:?}");
        }
    }
}

/// Reads `count` messages over a simulated slow link, which takes eight seconds for them.
fn drain_slowly(mut client: Client, count: u32) {
    #[cfg(unix)]
    rustix::net::sockopt::set_socket_recv_buffer_size(client.stream.socket().unwrap(), 256 * 1024).unwrap();
    for n in 0..count as usize {
        assert_eq!(number(&client.message()), n);
        thread::sleep(Duration::from_secs(8) / count);
    }
    assert!(client.ping());
}

#[test]
fn slow_client_that_drains_an_offline_backlog_stays_connected() {
    let broker = Broker::start(BrokerOptions::new().set("limits.lag_secs", 2));
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    subscribed(&broker, &connect).disconnect();
    broker.rest.wait_offline("phone");
    backend(&broker).publish_burst(numbered(0..800, 20_000));
    drain_slowly(broker.connect(&connect).accepted().0, 800);
}

/// At QoS 0 the bytes that the socket accepts are the only sign of progress.
#[test]
fn slow_client_that_drains_a_qos_0_burst_stays_connected() {
    let broker = Broker::start(BrokerOptions::new().set("limits.lag_secs", 2));
    let mut backend = backend(&broker);
    let phone = subscribed(&broker, &broker.user("ua").connect(Version::V5, "phone"));
    thread::scope(|scope| {
        scope.spawn(|| drain_slowly(phone, 3000));
        for message in numbered(0..3000, 10_000) {
            backend.publish(&Publish { qos: 0, ..message });
        }
    });
}

#[test]
fn only_a_client_that_stops_reading_its_socket_is_disconnected() {
    let broker = Broker::start(BrokerOptions::new().set("limits.lag_secs", 2));
    let ua = broker.user("ua");
    let mut idle = broker.client(&ua, Version::V5, "idle");
    let connect = ua.connect(Version::V5, "stalled").persistent(600);
    // A worker with Receive Maximum 1 may take a long time to acknowledge a job, and must stay connected.
    let mut worker = subscribed(&broker, &ua.connect(Version::V5, "worker").receive_maximum(1));
    let _stalled = subscribed(&broker, &connect);
    backend(&broker).publish_burst(numbered(0..600, 20_000));
    broker.rest.wait_offline("stalled");
    expect_numbers(&mut worker, 0..600);
    assert_eq!(broker.rest.metric("ciqadamq_auth_laggards_closed_total", &[]), 1.0);
    assert!(idle.ping());
    expect_numbers(&mut broker.connect(&connect).accepted().0, 0..600);
}

#[cfg(target_os = "linux")]
#[test]
fn fresh_persistent_client_ids_neither_hold_files_nor_lock_the_user_out() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.durability", "interval"));
    let ua = broker.user("ua");
    let open_files = || std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().count();
    let before = open_files();
    for n in 0..1010 {
        broker.connect(&ua.connect(Version::V5, &format!("app{n}")).persistent(600)).accepted().0.disconnect();
    }
    eventually("offline sessions hold no files", || (open_files() < before + 20).then_some(()));
    eventually("the limit holds", || (broker.rest.metric("ciqadamq_sessions", &[]) == 1000.0).then_some(()));
}

#[test]
fn session_limit_evicts_the_oldest_offline_session_with_an_empty_queue() {
    let broker = Broker::start(BrokerOptions::new().set("limits.sessions_per_user", 4));
    let ua = broker.user("ua");
    let connect = |name| ua.connect(Version::V5, name).persistent(600);
    broker.connect(&broker.user("ub").connect(Version::V5, "foreign").persistent(600)).accepted().0.disconnect();
    let mut online = vec![broker.connect(&connect("online")).accepted().0];
    subscribed(&broker, &connect("queued")).disconnect();
    broker.rest.wait_offline("queued");
    backend(&broker).publish_ok(TOPIC, "kept", 1);
    for name in ["older", "newer"] {
        broker.connect(&connect(name)).accepted().0.disconnect();
        broker.rest.wait_offline(name);
    }
    for (name, evicted) in [("fifth", "older"), ("sixth", "newer")] {
        assert!(broker.rest.session(evicted).is_some(), "{evicted} was evicted too early");
        online.push(broker.connect(&connect(name)).accepted().0);
        broker.rest.wait_gone(evicted);
    }
    assert_eq!(broker.connect(&connect("seventh")).refused(), 0x97);
    assert!(online.iter_mut().all(Client::ping) && broker.rest.session("foreign").is_some());
    broker.connect(&connect("queued")).accepted().0.expect(TOPIC, "kept");
}

#[test]
fn websocket_frame_may_exceed_the_maximum_packet_size() {
    let broker = Broker::start_default();
    let mut phone = subscribed(&broker, &broker.user("ua").connect(Version::V5, "phone"));
    let connect = Connect { link: Link::ws(), ..broker.superuser("root").connect(Version::V5, "backend") };
    let (mut backend, _) = broker.connect(&connect).accepted();
    let packets = numbered(0..2, 600_000).zip(1..).map(|(message, id)| publish(Version::V5, &message, id));
    backend.send(&packets.collect::<Vec<_>>().concat());
    assert_eq!([1, 2].map(|id| backend.expect_ack(kind::PUBACK, id)), [0, 0]);
    expect_numbers(&mut phone, 0..2);
}

#[test]
fn stalled_devices_leave_room_in_the_store_for_the_others() {
    let broker =
        Broker::start(BrokerOptions::new().set("mqtt.msg_max_bytes", 4_000_000).set("mqtt.max_mqueue_len", 10));
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    let device = |name: &str| {
        let (mut device, _) =
            broker.connect(&ua.connect(Version::V5, name).persistent(600).receive_maximum(1)).accepted();
        device.subscribe(&[&format!("chat/ua/{name}")]);
        device
    };
    let to = |name: &'static str| move |message| Publish { topic: format!("chat/ua/{name}").into(), ..message };
    let _stalled = ["a", "b", "c"].map(|name| {
        let stalled = device(name);
        for first in (0..1200).step_by(100) {
            backend.publish_burst(numbered(first..first + 100, 4000).map(to(name)));
        }
        stalled
    });
    let mut healthy = device("healthy");
    backend.publish_burst(numbered(0..100, 0).map(to("healthy")));
    expect_numbers(&mut healthy, 0..100);
}

#[test]
fn backlog_survives_a_broken_connection() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 10));
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600).receive_maximum(1);
    let (phone, mut backend) = (subscribed(&broker, &connect), backend(&broker));
    backend.publish_burst(numbered(0..100, 0));
    phone.cut();
    broker.rest.wait_offline("phone");
    backend.publish_burst(numbered(100..110, 50_000));
    expect_numbers(&mut broker.connect(&connect).accepted().0, 0..110);
}

#[test]
fn backlog_longer_than_the_packet_identifiers_survives_a_crash() {
    let mut broker = Broker::start_default();
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let _stalled = subscribed(&broker, &connect.clone().receive_maximum(1));
    backend(&broker).publish_burst(numbered(0..50_000, 0));
    broker.kill9();
    broker.start_again();
    expect_numbers(&mut broker.connect(&connect).accepted().0, 0..50_000);
}

/// No timeout ends a stalled connection here, so a test fails if the broker waits for one.
fn keeps_stalled_clients() -> Broker {
    Broker::start(BrokerOptions::new().set("limits.lag_secs", 0))
}

/// Publishes more than both socket buffers hold, so the session's task blocks in the middle of a write.
fn stuck(broker: &Broker, connect: &Connect, messages: usize) -> Client {
    let (mut phone, _) = broker.connect(connect).accepted();
    phone.subscribe(&["chat/ua/x"]);
    let mut backend = broker.client(&broker.superuser("backend"), Version::V5, "backend");
    let filling = "x".repeat(128 * 1024);
    for n in 0..messages {
        backend.publish_ok("chat/ua/x", &format!("{n} {filling}"), 1);
    }
    broker.rest.delete_user("backend");
    println!("{}", broker.rest.session("phone").unwrap());
    phone
}

/// Simulates a phone that lost its network: its connection stalls in the middle of a message.
#[test]
fn a_stalled_client_gets_all_its_messages_after_a_reconnect() {
    const MESSAGES: usize = 400;
    for version in Version::COMMON {
        let broker = keeps_stalled_clients();
        let ua = broker.user("ua");
        let connect = ua.connect(version, "phone").persistent(600);
        let gone = stuck(&broker, &connect, MESSAGES);
        let (mut phone, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        let mut got = HashSet::new();
        while got.len() < MESSAGES {
            let text = phone.message().text();
            got.insert(text.split(' ').next().map(str::to_owned).unwrap());
        }
        drop(gone);
    }
}

#[test]
fn a_client_that_does_not_read_is_closed_as_quickly_as_others() {
    for version in Version::COMMON {
        let broker = keeps_stalled_clients();
        let ua = broker.user("ua");
        let _gone = stuck(&broker, &ua.connect(version, "phone").persistent(600), 400);
        broker.rest.delete_user(&ua.username);
        broker.rest.wait_gone("phone");
    }
}
