//! A session resumes where it stopped, however the previous connection ended and whatever limits the new one has.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Message, Packet, kind, packet};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Version, WAIT, eventually};

const TOPIC: &str = "chat/ua/x";

/// Hashes every password, slowly enough for a client to disconnect meanwhile.
fn slow_logins() -> BrokerOptions {
    BrokerOptions::new().set("auth.cache_ttl_secs", 0).set("auth.argon2.m_cost", 8192)
}

fn begin_login(broker: &Broker, connect: &Connect) -> Client {
    let mut client = Client::open(connect, broker.tcp).unwrap();
    client.send(&connect.encode());
    client
}

/// Resets a connection during its login, so that its CONNACK cannot be written.
fn break_before_connack(broker: &Broker, connect: &Connect) {
    let lost = || broker.rest.metric("ciqadamq_auth_sessions_revived_total", &[]);
    let before = lost();
    eventually("a connection is lost before CONNACK", || {
        let connected_at = broker.rest.wait_offline("phone")["connected_at"].clone();
        begin_login(broker, connect).stream.reset();
        eventually("the login is over", || {
            (broker.rest.wait_offline("phone")["connected_at"] != connected_at).then_some(())
        });
        (lost() > before).then_some(())
    });
}

struct Publisher {
    client: Client,
    next: u32,
}

impl Publisher {
    fn publish(&mut self, count: u32) {
        for n in self.next..self.next + count {
            self.client.publish_ok(TOPIC, &n.to_string(), 1 + (n % 2) as u8);
        }
        self.next += count;
    }
}

/// A session that has lost its connection before CONNACK, perhaps several times, with messages in all states.
fn lost_before_connack(version: Version, between: impl FnOnce(&Broker, &Connect, &mut Publisher)) {
    let broker = Broker::start(slow_logins());
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = ua.connect(version, "phone").persistent(600);
    let mut publisher = Publisher { client: broker.client(&root, Version::V5, "publisher"), next: 0 };
    let (mut phone, _) = broker.connect(&connect).accepted();
    assert_eq!(phone.try_subscribe(&[(TOPIC, 2)]), [2]);
    phone.auto_ack = false;
    publisher.publish(3);
    let sent: Vec<_> = (0..3).map(|_| phone.message()).collect();
    phone.cut();
    broker.rest.wait_offline("phone");
    publisher.publish(5);
    break_before_connack(&broker, &connect);
    publisher.publish(5);
    between(&broker, &connect, &mut publisher);
    // More messages arrive while the client logs in.
    let phone = begin_login(&broker, &connect);
    publisher.publish(20);
    let (mut phone, connack) = phone.connack().accepted();
    assert!(connack.session_present);
    for n in 0..publisher.next {
        let message = phone.expect(TOPIC, &n.to_string());
        let again = sent.get(n as usize);
        // Later messages may also have DUP set, if they were sent to a login that got as far as CONNACK.
        assert!(message.dup || again.is_none(), "{n}");
        assert!(again.is_none_or(|sent| sent.packet_id == message.packet_id), "{n}");
    }
    publisher.client.publish_ok(TOPIC, "end", 1);
    assert_eq!(phone.until(TOPIC, "end"), [], "{version:?}");
}

#[test]
fn queued_messages_survive_connections_that_break_before_connack() {
    for version in Version::COMMON {
        lost_before_connack(version, |broker, connect, publisher| {
            // Each connection takes the session over from the previous one.
            for _ in 0..3 {
                let client = begin_login(broker, connect);
                publisher.publish(2);
                client.stream.reset();
                publisher.publish(2);
            }
            break_before_connack(broker, connect);
        });
    }
}

#[test]
fn a_session_whose_connack_could_not_be_written_goes_on_collecting() {
    lost_before_connack(Version::V5, |broker, _, publisher| {
        let revived = || broker.rest.metric("ciqadamq_auth_sessions_revived_total", &[]) > 0.0;
        eventually("the session is offline", || revived().then_some(()));
        publisher.publish(5);
        let session = broker.rest.session("phone").unwrap();
        assert_eq!((&session["online"], &session["queued"]), (&false.into(), &(publisher.next - 3).into()));
    });
}

#[test]
fn a_session_whose_connack_could_not_be_written_survives_a_crash() {
    let mut broker = Broker::start(slow_logins());
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&[TOPIC]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    break_before_connack(&broker, &connect);
    broker.client(&root, Version::V5, "publisher").publish_ok(TOPIC, "kept", 1);
    broker.kill9();
    broker.start_again();
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    phone.expect(TOPIC, "kept");
}

/// A client with a small Receive Maximum, which acknowledges only when it must.
struct Slow {
    client: Client,
    receive_maximum: usize,
    /// messages without PUBACK or PUBREC, in their order
    open: VecDeque<Message>,
    /// exchanges without PUBCOMP, in their order
    releases: VecDeque<u16>,
    messages: Vec<Message>,
}

impl Slow {
    fn new(client: Client, receive_maximum: usize) -> Self {
        let (open, releases, messages) = (VecDeque::new(), VecDeque::new(), Vec::new());
        Self { client, receive_maximum, open, releases, messages }
    }

    /// Receives everything that arrives before the response to a PINGREQ.
    fn look(&mut self) {
        self.client.send(&packet(kind::PINGREQ, 0, &[]));
        loop {
            match self.client.next(WAIT) {
                Event::Packet(Packet::Publish(message)) => {
                    self.messages.push(message.clone());
                    self.open.push_back(message);
                }
                Event::Packet(Packet::Ack { kind: kind::PUBREL, id, .. }) => self.releases.push_back(id),
                Event::Packet(Packet::Pingresp) => break,
                other => panic!("{other:?}"),
            }
        }
        let on_the_way = self.open.len();
        assert!(on_the_way <= self.receive_maximum, "{on_the_way} after {:?}", self.texts());
    }

    /// Sends the oldest acknowledgement that is due.
    fn acknowledge(&mut self) {
        if let Some(id) = self.releases.pop_front() {
            self.client.ack(kind::PUBCOMP, id);
        } else if let Some(message) = self.open.pop_front() {
            self.client.ack(if message.qos == 1 { kind::PUBACK } else { kind::PUBREC }, message.packet_id.unwrap());
        }
    }

    fn texts(&self) -> Vec<String> {
        self.messages.iter().map(Message::text).collect()
    }
}

#[test]
fn a_session_that_resumes_with_a_smaller_receive_maximum_is_sent_no_more_at_a_time() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    // How many messages were received, and not completed, on the first connection.
    for (qos, received) in [(1, 0), (2, 0), (2, 2), (2, 6), (2, 10)] {
        let connect = ua.connect(Version::V5, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect.clone().receive_maximum(20)).accepted();
        assert_eq!(phone.try_subscribe(&[(TOPIC, qos)]), [qos]);
        phone.auto_ack = false;
        for n in 0..10 {
            publisher.publish_ok(TOPIC, &n.to_string(), qos);
        }
        let sent: Vec<_> = (0..10).map(|_| phone.message()).collect();
        for message in &sent[..received] {
            phone.ack(kind::PUBREC, message.packet_id.unwrap());
        }
        for message in &sent[..received] {
            let next = phone.next(WAIT);
            assert!(
                matches!(next, Event::Packet(Packet::Ack { kind: kind::PUBREL, id, .. }) if Some(id) == message.packet_id)
            );
        }
        phone.cut();
        broker.rest.wait_offline("phone");
        for n in 10..20 {
            publisher.publish_ok(TOPIC, &n.to_string(), qos);
        }
        let (phone, connack) = broker.connect(&connect.receive_maximum(3)).accepted();
        assert!(connack.session_present);
        let mut phone = Slow::new(phone, 3);
        eventually("all PUBRELs that are owed", || {
            phone.look();
            (phone.releases.len() == received).then_some(())
        });
        let owed: Vec<_> = sent[..received].iter().map(|message| message.packet_id.unwrap()).collect();
        assert_eq!(phone.releases, owed);
        eventually("everything", || {
            phone.look();
            phone.acknowledge();
            (phone.messages.len() == 20 - received && phone.open.is_empty() && phone.releases.is_empty()).then_some(())
        });
        let all: Vec<String> = (received..20).map(|n| n.to_string()).collect();
        assert_eq!(phone.texts(), all, "QoS {qos}, {received} were received");
        for (before, now) in sent[received..].iter().zip(&phone.messages) {
            assert_eq!((now.packet_id, now.dup), (before.packet_id, true));
        }
        assert!(phone.messages[10 - received..].iter().all(|message| !message.dup));
        phone.client.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

#[test]
fn a_session_resumed_without_expiry_completes_its_exchanges_under_a_small_receive_maximum() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    let (mut phone, _) = broker.connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    assert_eq!(phone.try_subscribe(&[(TOPIC, 2)]), [2]);
    phone.auto_ack = false;
    for n in 0..3 {
        publisher.publish_ok(TOPIC, &n.to_string(), 2);
    }
    let sent: Vec<_> = (0..3).map(|_| phone.message().packet_id.unwrap()).collect();
    for id in &sent {
        phone.ack(kind::PUBREC, *id);
        phone.next(WAIT);
    }
    phone.cut();
    broker.rest.wait_offline("phone");
    publisher.publish_ok(TOPIC, "3", 2);
    let (phone, connack) =
        broker.connect(&ua.connect(Version::V5, "phone").persistent(0).receive_maximum(1)).accepted();
    assert!(connack.session_present);
    let mut phone = Slow::new(phone, 3);
    eventually("everything", || {
        phone.look();
        phone.acknowledge();
        (phone.messages.len() == 1 && phone.open.is_empty() && phone.releases.is_empty()).then_some(())
    });
    assert_eq!(phone.texts(), ["3"]);
}

#[test]
fn subscription_changes_right_after_a_reconnect_are_not_undone() {
    const WANTED: &str = "chat/ua/wanted";
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        broker.connect(&connect).accepted().0.try_subscribe(&[(TOPIC, 1), (WANTED, 1)]);
        for _ in 0..100 {
            let (mut phone, connack) = broker.connect(&connect).accepted();
            assert!(connack.session_present);
            phone.unsubscribe(&[TOPIC]);
            phone.try_subscribe(&[(WANTED, 0)]);
            publisher.publish_ok(TOPIC, "not any more", 1);
            publisher.publish_ok(WANTED, "x", 1);
            let message = phone.expect(WANTED, "x");
            assert_eq!(message.qos, 0);
            phone.try_subscribe(&[(TOPIC, 1), (WANTED, 1)]);
            phone.cut();
        }
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.unsubscribe(&[TOPIC]);
        phone.disconnect();
    }
    broker.restart();
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    let (mut phone, _) = broker.connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    publisher.publish_ok(TOPIC, "not any more", 1);
    publisher.publish_ok(WANTED, "x", 1);
    phone.expect(WANTED, "x");
}

#[test]
fn no_local_applies_to_a_publish_right_after_a_reconnect() {
    const NO_LOCAL: u8 = 0b100;
    let broker = Broker::start_default();
    let connect = broker.superuser("root").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    assert_eq!(phone.try_subscribe(&[("updates/#", 1 | NO_LOCAL)]), [1]);
    for _ in 0..100 {
        phone.cut();
        phone = broker.connect(&connect).accepted().0;
        phone.publish_ok("updates", "mine", 1);
        assert!(phone.ping() && phone.message_within(Duration::ZERO).is_err());
    }
}

/// The engine drops messages that it could not write.
#[test]
fn unwritten_messages_are_resent_with_memory_durability_too() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.durability", "memory"));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut publisher = Publisher { client: broker.client(&root, Version::V5, "publisher"), next: 0 };
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.try_subscribe(&[(TOPIC, 2)]);
        let mut missing: BTreeSet<u32> = BTreeSet::new();
        let number = |message: &Message| message.text().parse::<u32>().unwrap();
        for _ in 0..60 {
            missing.extend(publisher.next..publisher.next + 6);
            let reader = thread::spawn(move || {
                let first = phone.message();
                phone.stream.reset();
                first
            });
            publisher.publish(6);
            missing.remove(&number(&reader.join().unwrap()));
            phone = broker.connect(&connect).accepted().0;
        }
        while !missing.is_empty() {
            match phone.message_within(Duration::from_secs(5)) {
                Ok(message) => {
                    missing.remove(&number(&message));
                }
                Err(event) => panic!("{event:?}, and {missing:?} are missing"),
            }
        }
        phone.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

/// Several publishers keep a message in transit during every takeover.
#[test]
fn a_client_that_is_taken_over_again_and_again_misses_nothing() {
    const PUBLISHERS: u32 = 4;
    // A client that reconnects this often reads slowly. A long queue keeps overflow out of this test.
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 32_000));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.subscribe(&["chat/ua/x"]);
        let stop = AtomicBool::new(false);
        let mut got = Vec::new();
        let sent: Vec<String> = thread::scope(|scope| {
            let publishers: Vec<_> = (0..PUBLISHERS)
                .map(|n| {
                    let (broker, root, stop) = (&broker, &root, &stop);
                    scope.spawn(move || {
                        let mut publisher = broker.client(root, Version::V5, &format!("publisher{n}"));
                        let mut sent = Vec::new();
                        while !stop.load(Ordering::Acquire) {
                            let text = format!("{n}/{}", sent.len());
                            publisher.publish_ok("chat/ua/x", &text, 1);
                            sent.push(text);
                        }
                        publisher.disconnect();
                        sent
                    })
                })
                .collect();
            for _ in 0..20 {
                for _ in 0..10 {
                    got.push(phone.message().text());
                }
                let (next, connack) = broker.connect(&connect).accepted();
                assert!(connack.session_present);
                phone = next;
            }
            stop.store(true, Ordering::Release);
            publishers.into_iter().flat_map(|publisher| publisher.join().unwrap()).collect()
        });
        broker.client(&root, Version::V5, "last").publish_ok("chat/ua/x", "end", 1);
        got.extend(phone.until("chat/ua/x", "end").iter().map(|m| m.text()));
        // Unacknowledged messages are redelivered, so duplicates are allowed. No message may be missing.
        let got: HashSet<String> = got.into_iter().collect();
        let missing: Vec<_> = sent.iter().filter(|text| !got.contains(*text)).collect();
        assert!(missing.is_empty(), "{version:?}: of {} sent are missing: {missing:?}", sent.len());
        assert_eq!(broker.rest.delete("/api/v1/sessions/phone").status, 204);
    }
}

/// With a smaller Receive Maximum, the engine's count of free slots goes below zero.
#[test]
fn a_smaller_receive_maximum_applies_after_a_reconnect() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut backend = broker.client(&root, Version::V5, "backend");
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect.clone().receive_maximum(20)).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.auto_ack = false;
    for n in 0..20 {
        backend.publish_ok("chat/ua/x", &n.to_string(), 1);
    }
    for n in 0..20 {
        phone.expect("chat/ua/x", &n.to_string());
    }
    let (mut phone, _) = broker.connect(&connect.receive_maximum(3)).accepted();
    phone.auto_ack = false;
    let mut unacknowledged: VecDeque<u16> = VecDeque::new();
    for n in 0..20 {
        if unacknowledged.len() == 3 {
            // A message beyond the window would arrive before the PINGRESP.
            assert!(phone.ping());
            assert_eq!(phone.message_within(Duration::from_millis(1)), Err(Event::Timeout));
            phone.ack(kind::PUBACK, unacknowledged.pop_front().unwrap());
        }
        let message = phone.expect("chat/ua/x", &n.to_string());
        unacknowledged.extend(message.packet_id);
    }
}

/// The engine adds a session to its table before it writes CONNACK. If that write failed, the session used to stay
/// there forever, and the next client with that id inherited its routes.
#[test]
fn a_session_whose_connack_could_not_be_written_goes_offline() {
    let options = BrokerOptions::new().set("auth.cache_ttl_secs", 0).set("auth.argon2.m_cost", 8192);
    let broker = Broker::start(options);
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let own = ua.connect(Version::V5, "dev1").persistent(600);
    let (mut phone, _) = broker.connect(&own).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();
    broker.rest.wait_offline("dev1");
    let begun = Instant::now();
    while broker.rest.metric("ciqadamq_auth_sessions_revived_total", &[]) < 2.0 {
        assert!(begun.elapsed() < Duration::from_secs(60), "no session lost its connection before CONNACK");
        for connect in [&own, &ua.connect(Version::V311, "clean")] {
            let mut client = Client::open(connect, broker.tcp).unwrap();
            client.send(&connect.encode());
            // Reset the connection while the broker hashes the password.
            client.stream.reset();
        }
        // Wait for two periodic checks to find these sessions. A login in the meantime would take them over.
        let looked = Instant::now() + Duration::from_millis(11_000);
        while Instant::now() < looked && broker.rest.metric("ciqadamq_auth_sessions_revived_total", &[]) < 2.0 {
            thread::sleep(Duration::from_millis(50));
        }
    }
    broker.rest.wait_gone("clean");
    broker.rest.wait_offline("dev1");
    watcher.publish("chat/ua/x", "while it is away");
    let (mut phone, connack) = broker.connect(&own).accepted();
    assert!(connack.session_present);
    phone.expect("chat/ua/x", "while it is away");
    phone.disconnect();
    // The next user of the client id inherits no subscription.
    broker.rest.delete_user(&ua.username);
    broker.rest.wait_gone("dev1");
    let ub = broker.user("ub");
    let mut other = broker.client(&ub, Version::V5, "dev1");
    other.subscribe(&["chat/ub/#"]);
    watcher.publish("chat/ua/x", "nobody's");
    watcher.publish("chat/ub/x", "end");
    assert_eq!(other.until("chat/ub/x", "end"), []);
}
