//! Acknowledged state survives a restart: sessions, queues, QoS exchanges, Wills and retained messages. Deleted state
//! stays deleted.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Outcome, Packet, Properties, Publish, id, kind, publish};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Version, WAIT, eventually};
use serde_json::Value;

/// The two ways in which a broker ends.
#[derive(Debug, Clone, Copy)]
enum End {
    InOrder,
    Killed,
}

fn come_back(broker: &mut Broker, end: End) {
    match end {
        End::InOrder => broker.restart(),
        End::Killed => {
            broker.kill9();
            broker.start_again();
        }
    }
}

const ENDS: [End; 2] = [End::InOrder, End::Killed];

#[test]
fn an_offline_client_gets_its_queue_once_and_in_order_after_a_restart() {
    for version in Version::COMMON {
        let mut broker = Broker::start_default();
        let (root, ua) = (broker.superuser("root"), broker.user("ua"));
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        assert_eq!(phone.try_subscribe(&[("chat/ua/x", 2)]), [2]);
        phone.disconnect();
        let mut n = 0;
        for end in ENDS {
            let mut publisher = broker.client(&root, Version::V5, "publisher");
            for _ in 0..10 {
                publisher.publish_ok("chat/ua/x", &n.to_string(), 1 + n % 2);
                n += 1;
            }
            come_back(&mut broker, end);
            assert_eq!(broker.rest.session("phone").unwrap()["queued"], n, "{end:?}");
        }
        let mut publisher = broker.client(&root, Version::V5, "publisher");
        for _ in 0..10 {
            publisher.publish_ok("chat/ua/x", &n.to_string(), 1 + n % 2);
            n += 1;
        }
        // The client gets its messages without subscribing again.
        let (mut phone, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        for i in 0..n {
            let message = phone.expect("chat/ua/x", &i.to_string());
            assert_eq!((message.qos, message.dup), (1 + i % 2, false));
        }
        publisher.publish_ok("chat/ua/x", "end", 1);
        phone.expect("chat/ua/x", "end");
    }
}

#[test]
fn unacknowledged_messages_are_resent_with_their_packet_identifiers() {
    for version in Version::COMMON {
        for end in ENDS {
            let mut broker = Broker::start_default();
            let (root, ua) = (broker.superuser("root"), broker.user("ua"));
            let connect = ua.connect(version, "phone").persistent(600);
            let (mut phone, _) = broker.connect(&connect).accepted();
            phone.subscribe(&["chat/ua/x"]);
            phone.auto_ack = false;
            let mut publisher = broker.client(&root, Version::V5, "publisher");
            for n in 0..20 {
                publisher.publish_ok("chat/ua/x", &n.to_string(), 1);
            }
            let sent: Vec<_> = (0..20).map(|_| phone.message()).collect();
            // Acknowledge the first five messages, and one more out of order.
            for message in sent[..5].iter().chain(&sent[10..11]) {
                phone.ack(kind::PUBACK, message.packet_id.unwrap());
            }
            assert!(phone.ping());
            eventually("the acknowledgements have come", || {
                (broker.rest.metric("ciqadamq_session_store_owed", &[]) < 15.0).then_some(())
            });
            // An acknowledged publish is on disk with all earlier records, including those that mark the messages as
            // sent.
            publisher.publish_ok("chat/ua/x", "last", 1);
            come_back(&mut broker, end);
            let (mut phone, _) = broker.connect(&connect).accepted();
            for message in sent.iter().enumerate().filter(|(n, _)| *n >= 5 && *n != 10).map(|(_, message)| message) {
                let again = phone.message();
                assert_eq!((again.text(), again.packet_id), (message.text(), message.packet_id), "{end:?}");
                assert!(again.dup, "{end:?}");
            }
        }
    }
}

#[test]
fn after_pubrec_a_restart_resends_only_the_pubrel() {
    for version in Version::COMMON {
        for end in ENDS {
            let mut broker = Broker::start_default();
            let (root, ua) = (broker.superuser("root"), broker.user("ua"));
            let connect = ua.connect(version, "phone").persistent(600);
            let (mut phone, _) = broker.connect(&connect).accepted();
            assert_eq!(phone.try_subscribe(&[("chat/ua/x", 2)]), [2]);
            phone.auto_ack = false;
            let mut publisher = broker.client(&root, Version::V5, "publisher");
            publisher.publish_ok("chat/ua/x", "once", 2);
            let message = phone.expect("chat/ua/x", "once");
            let id = message.packet_id.unwrap();
            phone.ack(kind::PUBREC, id);
            assert!(
                matches!(phone.next(WAIT), Event::Packet(Packet::Ack { kind: kind::PUBREL, id: of, .. }) if of == id)
            );
            // Once the broker has sent PUBREL, the PUBREC is on disk.
            come_back(&mut broker, end);
            let (mut phone, _) = broker.connect(&connect).accepted();
            let next = phone.next(WAIT);
            assert!(
                matches!(next, Event::Packet(Packet::Ack { kind: kind::PUBREL, id: of, .. }) if of == id),
                "{next:?}"
            );
            phone.ack(kind::PUBCOMP, id);
            let mut publisher = broker.client(&root, Version::V5, "publisher");
            publisher.publish_ok("chat/ua/x", "next", 2);
            phone.expect("chat/ua/x", "next");
        }
    }
}

/// Resends a QoS 2 message whose sender lost its connection between PUBREC and PUBREL.
fn sent_again(broker: &mut Broker, version: Version, between: impl FnOnce(&mut Broker)) {
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let reader = root.connect(Version::V5, "reader").persistent(600);
    let (mut client, _) = broker.connect(&reader).accepted();
    assert_eq!(client.try_subscribe(&[("chatsync", 2)]), [2]);
    client.disconnect();
    let connect = ua.connect(version, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    let message = Publish::new("chatsync", "once", 2);
    phone.publish_and_hold(&message, 9);
    phone.cut();
    between(broker);
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    let again = Publish { dup: true, ..message };
    phone.publish_and_hold(&again, 9);
    phone.release(9);
    assert!(phone.ping());
    phone.cut();
    broker.rest.wait_offline("phone");
    // A new message with the same identifier and content. It has DUP set, as if its first copy had been lost.
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.publish_and_hold(&again, 9);
    phone.release(9);
    phone.publish_ok("chatsync", "end", 2);
    let (mut client, _) = broker.connect(&reader).accepted();
    let seen: Vec<String> = client.until("chatsync", "end").iter().map(|message| message.text()).collect();
    assert_eq!(seen, ["once", "once"], "{version:?}");
}

#[test]
fn a_pubrel_that_is_sent_again_releases_no_other_message() {
    let send = |phone: &mut Client, id: u16, dup| {
        let message = Publish { dup, ..Publish::new("chatsync", id.to_string(), 2) };
        phone.publish_and_hold(&message, id);
    };
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        (1..=4).for_each(|id| send(&mut phone, id, false));
        phone.release(1);
        // Twice, act as if the first message's PUBCOMP and the last two PUBRECs had been lost: reconnect, and resend.
        for _ in 0..2 {
            phone.cut();
            broker.rest.wait_offline("phone");
            (phone, _) = broker.connect(&connect).accepted();
            phone.release(1);
            phone.release(2);
            send(&mut phone, 3, true);
            send(&mut phone, 4, true);
        }
        phone.release(3);
        phone.release(4);
        // A new message that reuses an earlier identifier.
        send(&mut phone, 2, false);
        phone.release(2);
        phone.publish_ok("chatsync", "end", 2);
        let seen: Vec<String> = watcher.seen().into_iter().map(|(_, text)| text).collect();
        assert_eq!(seen, ["1", "2", "3", "4", "2", "end"], "{version:?}");
        phone.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

#[test]
fn a_message_is_released_by_its_own_pubrel_whatever_else_the_client_sends_again() {
    let send = |phone: &mut Client, id: u16, dup| {
        phone.send(&publish(phone.version, &Publish { dup, ..Publish::new("chatsync", id.to_string(), 2) }, id));
    };
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let back = |phone: Client| {
            phone.cut();
            broker.rest.wait_offline("phone");
            broker.connect(&connect).accepted().0
        };
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.publish_and_hold(&Publish::new("chatsync", "1", 2), 1);
        phone.ack(kind::PUBREL, 1);
        (3..6).for_each(|id| send(&mut phone, id, false));
        phone.expect_ack(kind::PUBCOMP, 1);
        (3..6).for_each(|id| _ = phone.expect_ack(kind::PUBREC, id));
        // The PUBREL is sent again and the rest is not, before the connection breaks once more.
        let mut phone = back(phone);
        phone.release(1);
        let mut phone = back(phone);
        for id in 3..6 {
            send(&mut phone, id, true);
            phone.expect_ack(kind::PUBREC, id);
        }
        // An earlier message is released after new ones were sent.
        let mut phone = back(phone);
        (6..8).for_each(|id| send(&mut phone, id, false));
        phone.ack(kind::PUBREL, 5);
        (6..8).for_each(|id| _ = phone.expect_ack(kind::PUBREC, id));
        phone.expect_ack(kind::PUBCOMP, 5);
        let mut phone = back(phone);
        for id in [6, 7, 3, 4] {
            send(&mut phone, id, true);
            phone.expect_ack(kind::PUBREC, id);
        }
        [3, 4, 6, 7].into_iter().for_each(|id| phone.release(id));
        let seen: Vec<String> = watcher.seen().into_iter().map(|(_, text)| text).collect();
        assert_eq!(seen, ["1", "3", "4", "5", "6", "7"], "{version:?}");
        phone.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

#[test]
fn a_released_packet_identifier_is_free_on_disk_before_pubcomp() {
    for version in Version::COMMON {
        let mut broker = Broker::start_default();
        let (root, ua) = (broker.superuser("root"), broker.user("ua"));
        let reader = root.connect(Version::V5, "reader").persistent(600);
        let (mut client, _) = broker.connect(&reader).accepted();
        assert_eq!(client.try_subscribe(&[("chatsync", 2)]), [2]);
        client.disconnect();
        let connect = ua.connect(version, "phone").persistent(600);
        let message = Publish::new("chatsync", "the same", 2);
        for round in 0..8 {
            // The identifier was released in the previous round, so it is free again.
            let (mut phone, _) = broker.connect(&connect).accepted();
            phone.publish_and_hold(&Publish { dup: round > 0, ..message.clone() }, 1);
            phone.release(1);
            broker.kill9();
            broker.start_again();
        }
        broker.client(&root, Version::V5, "publisher").publish_ok("chatsync", "end", 2);
        let (mut client, _) = broker.connect(&reader).accepted();
        assert_eq!(client.until("chatsync", "end").len(), 8, "{version:?}");
    }
}

#[test]
fn a_qos_2_message_sent_again_after_a_reconnect_is_delivered_once() {
    for version in Version::COMMON {
        sent_again(&mut Broker::start_default(), version, |broker| {
            broker.rest.wait_offline("phone");
        });
    }
}

#[test]
fn a_qos_2_message_sent_again_after_a_crash_is_delivered_once() {
    for version in Version::COMMON {
        sent_again(&mut Broker::start_default(), version, |broker| come_back(broker, End::Killed));
    }
}

#[test]
fn connect_and_disconnect_times_survive_a_restart() {
    let mut broker = Broker::start_default();
    let ua = broker.user("ua");
    let (phone, _) = broker.connect(&ua.connect(Version::V5, "phone").persistent(600)).accepted();
    thread::sleep(Duration::from_millis(20));
    phone.disconnect();
    let times = |session: &Value| ["connected_at", "disconnected_at"].map(|when| session[when].as_i64().unwrap());
    let before = times(&broker.rest.wait_offline("phone"));
    assert!(before[0] < before[1], "{before:?}");
    broker.restart();
    let after = times(&broker.rest.wait_offline("phone"));
    // The stored time is that of the CONNECT, which is slightly before the login succeeded.
    assert!(after[0] <= before[0] && after[0] < after[1], "{before:?} {after:?}");
}

#[test]
fn removed_sessions_and_subscriptions_do_not_return_after_a_restart() {
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/x", "chat/ua/y"]);
    phone.unsubscribe(&["chat/ua/y"]);
    phone.disconnect();
    broker.client(&root, Version::V5, "publisher").publish_ok("chat/ua/x", "for the first ua", 1);
    // Kill the broker before it can clean up the deleted user's session. A new user with that name must not inherit it.
    broker.rest.delete_user(&ua.username);
    broker.kill9();
    broker.start_again();
    assert!(broker.rest.session("phone").is_none());
    let ua = broker.user("ua");
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(!connack.session_present);
    phone.subscribe(&["chat/ua/x"]);
    broker.client(&root, Version::V5, "publisher").publish_ok("chat/ua/x", "for the second", 1);
    phone.expect("chat/ua/x", "for the second");
    // A clean start and an expiry both end a session permanently.
    broker.connect(&ua.connect(Version::V5, "phone").session_expiry(600)).accepted().0.disconnect();
    let (mut short, _) = broker.connect(&ua.connect(Version::V5, "short").persistent(1)).accepted();
    short.subscribe(&["chat/ua/y"]);
    short.disconnect();
    broker.kill9();
    std::thread::sleep(Duration::from_millis(1_200));
    broker.start_again();
    // If the disconnect had not reached the disk, the expiry interval starts again.
    broker.rest.wait_gone("short");
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present, "a clean start with an expiry is a persistent session too");
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    publisher.publish_ok("chat/ua/x", "nobody subscribed this", 1);
    phone.subscribe(&["chat/ua/z"]);
    publisher.publish_ok("chat/ua/z", "end", 1);
    assert_eq!(phone.until("chat/ua/z", "end"), []);
}

#[test]
fn a_changed_user_loses_its_restored_session_at_once() {
    let mut broker = Broker::start_default();
    let ua = broker.user("ua");
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.disconnect();
    come_back(&mut broker, End::Killed);
    let session = broker.rest.session("phone").unwrap();
    assert_eq!((&session["userid"], &session["subscriptions"]), (&"ua".into(), &1.into()));
    // Another user cannot take the session.
    let ub = broker.user("ub");
    broker.connect(&ub.connect(Version::V5, "phone").persistent(600)).refused();
    broker.rest.change_user(&ua.username, &serde_json::json!({"password": "another one"}));
    broker.rest.wait_gone("phone");
    come_back(&mut broker, End::Killed);
    assert!(broker.rest.session("phone").is_none());
}

#[test]
fn a_will_is_published_once_or_not_at_all() {
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let backend = root.connect(Version::V5, "backend").persistent(600);
    let (mut reader, _) = broker.connect(&backend).accepted();
    reader.subscribe(&["updates"]);
    reader.disconnect();
    let will = |text: &str, delay: Option<u32>| {
        let will = Publish::new("updates", text, 1);
        match delay {
            Some(secs) => Publish { properties: Properties::new().int(id::WILL_DELAY, secs), ..will },
            None => will,
        }
    };
    let connect = |version, client: &str, will| ua.connect(version, client).persistent(600).will(will);
    let goodbye = connect(Version::V5, "goodbye", will("never: it said goodbye", None));
    broker.connect(&goodbye).accepted().0.disconnect();
    let lost = connect(Version::V311, "lost", will("at once", None));
    broker.connect(&lost).accepted().0.cut();
    broker.rest.wait_offline("lost");
    let back = connect(Version::V5, "back", will("never: it came back", Some(600)));
    broker.connect(&back).accepted().0.cut();
    broker.rest.wait_offline("back");
    let late = connect(Version::V5, "late", will("after the crash", Some(2)));
    broker.connect(&late).accepted().0.cut();
    broker.rest.wait_offline("late");
    // The crash ends this connection, which makes its Will due.
    let _online = broker.connect(&connect(Version::V311, "online", will("because of the crash", None))).accepted();
    come_back(&mut broker, End::Killed);
    broker.connect(&back).accepted().0.disconnect();
    let wills = |broker: &Broker| {
        let (mut reader, _) = broker.connect(&backend).accepted();
        let mut texts: Vec<String> = (0..3).map(|_| reader.message().text()).collect();
        texts.sort();
        assert_eq!(texts, ["after the crash", "at once", "because of the crash"]);
        reader.disconnect();
    };
    wills(&broker);
    eventually("the acknowledgements are noted", || {
        (broker.rest.metric("ciqadamq_session_store_owed", &[]) < 1.0).then_some(())
    });
    std::thread::sleep(Duration::from_millis(100));
    come_back(&mut broker, End::Killed);
    let (mut reader, _) = broker.connect(&backend).accepted();
    broker.client(&root, Version::V5, "publisher").publish_ok("updates", "end", 1);
    let again: Vec<String> = reader.until("updates", "end").iter().map(|message| message.text()).collect();
    assert_eq!(again, [""; 0]);
}

#[test]
fn downtime_counts_towards_expiry() {
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.disconnect();
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    for (text, secs) in [("short", 2), ("long", 1_000)] {
        let properties = Properties::new().int(id::MESSAGE_EXPIRY, secs);
        publisher.publish(&Publish { properties, ..Publish::new("chat/ua/x", text, 1) });
    }
    broker.kill9();
    std::thread::sleep(Duration::from_millis(2_200));
    broker.start_again();
    let (mut phone, _) = broker.connect(&connect).accepted();
    let message = phone.expect("chat/ua/x", "long");
    let left = message.properties.number(id::MESSAGE_EXPIRY).unwrap();
    assert!((900..=998).contains(&left), "{left} s are left");
}

#[test]
fn session_expiry_and_will_delay_keep_running_across_several_crashes() {
    const SECS: u32 = 8;
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let backend = root.connect(Version::V5, "backend").persistent(600);
    let (mut reader, _) = broker.connect(&backend).accepted();
    reader.subscribe(&["updates"]);
    reader.disconnect();
    let _short = broker.connect(&ua.connect(Version::V5, "short").persistent(SECS)).accepted();
    let will =
        Publish { properties: Properties::new().int(id::WILL_DELAY, SECS), ..Publish::new("updates", "late", 1) };
    let _late = broker.connect(&ua.connect(Version::V5, "late").persistent(600).will(will)).accepted();
    broker.kill9();
    broker.start_again();
    let cut_off = Instant::now();
    // This write shows that the broker is alive, but must not count as activity of those sessions.
    while cut_off.elapsed() < Duration::from_secs(u64::from(SECS) * 3 / 4) {
        std::thread::sleep(Duration::from_millis(50));
    }
    broker.client(&root, Version::V5, "publisher").publish_ok("updates", "now", 1);
    broker.kill9();
    broker.start_again();
    std::thread::sleep(Duration::from_secs(u64::from(SECS) + 2).saturating_sub(cut_off.elapsed()));
    // If the clocks had restarted, these logins would resume the session and cancel the Will.
    assert!(!broker.connect(&ua.connect(Version::V5, "short").persistent(SECS)).accepted().1.session_present);
    broker.connect(&ua.connect(Version::V5, "late").persistent(600)).accepted();
    let (mut reader, _) = broker.connect(&backend).accepted();
    let mut texts = [reader.message().text(), reader.message().text()];
    texts.sort();
    assert_eq!(texts, ["late", "now"]);
}

#[test]
fn the_last_acknowledged_retained_message_is_the_one_kept() {
    let mut broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    let set = |publisher: &mut Client, topic: &str, payload: &str| {
        let message = Publish { retain: true, ..Publish::new(topic, payload, 1) };
        assert!(matches!(publisher.publish(&message), Outcome::Acked(0 | 0x10)));
    };
    // Set and clear retained messages in bursts, with many in flight at once.
    let mut ids = Vec::new();
    for round in 0..3 {
        for n in 0..100 {
            let payload = if (n + round) % 2 == 0 { String::new() } else { format!("{n} {round}") };
            let message = Publish { retain: true, ..Publish::new(format!("r/{n}"), payload, 1) };
            ids.push(publisher.send_publish(&message));
        }
    }
    for _ in &ids {
        assert!(matches!(publisher.next(WAIT), Event::Packet(Packet::Ack { kind: kind::PUBACK, .. })));
    }
    let expected: Vec<String> = (0..100).filter(|n| n % 2 == 1).map(|n| format!("{n} 2")).collect();
    for end in [None, Some(End::Killed), Some(End::InOrder)] {
        if let Some(end) = end {
            come_back(&mut broker, end);
        }
        let mut reader = broker.client(&root, Version::V5, "reader");
        reader.subscribe(&["r/+"]);
        let mut found: Vec<String> = expected.iter().map(|_| reader.message().text()).collect();
        found.sort_by_key(|text| text.split(' ').next().unwrap().parse::<u32>().unwrap());
        assert_eq!(found, expected, "{end:?}");
        let mut publisher = broker.client(&root, Version::V5, "publisher");
        publisher.publish_ok("r/end", "end", 1);
        assert_eq!(reader.until("r/end", "end"), []);
    }
    // A new subscriber always gets a retained message right after its acknowledgement.
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    for n in 0..30 {
        set(&mut publisher, "now", &n.to_string());
        let mut reader = broker.client(&root, Version::V5, "reader");
        reader.subscribe(&["now"]);
        assert!(reader.expect("now", &n.to_string()).retain);
    }
    let properties = Properties::new().int(id::MESSAGE_EXPIRY, 100);
    let message = Publish { retain: true, properties, ..Publish::new("ends", "x", 1) };
    publisher.publish(&message);
    std::thread::sleep(Duration::from_millis(1_100));
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["ends"]);
    let left = reader.expect("ends", "x").properties.number(id::MESSAGE_EXPIRY).unwrap();
    assert!((90..=99).contains(&left), "{left}");
}

#[test]
fn no_password_is_on_the_disk() {
    let mut broker = Broker::start_default();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, &format!("phone{version:?}")).persistent(600);
        broker.connect(&connect).accepted().0.disconnect();
    }
    broker.sigterm();
    let mut dirs = vec![broker.dir().join("data")];
    let mut files = 0;
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                files += 1;
                let bytes = std::fs::read(&path).unwrap();
                let password = ua.password.as_bytes();
                assert!(!bytes.windows(password.len()).any(|w| w == password), "{}", path.display());
            }
        }
    }
    assert!(files > 3);
}

#[test]
fn a_full_store_refuses_only_messages_that_need_storing() {
    let broker = Broker::start(BrokerOptions::new().env("MSG_MAX_MSGS", "10"));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.disconnect();
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    publisher.publish_ok("chat/ua/x", "kept", 1);
    broker.fill_store(&mut publisher, 9);
    for qos in 1..=2 {
        assert_eq!(publisher.publish(&Publish::new("chat/ua/x", "too many", qos)), Outcome::Acked(0x97));
    }
    let mut old = broker.client(&root, Version::V311, "old");
    assert!(matches!(old.publish(&Publish::new("chat/ua/x", "too many", 1)), Outcome::Closed(_)));
    // An online clean session still gets its messages, and a QoS 0 message needs no storing.
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["other"]);
    publisher.publish_ok("other", "goes on", 1);
    reader.expect("other", "goes on");
    publisher.publish_ok("chat/ua/x", "not kept", 0);
    let ready = broker.rest.get("/ready");
    assert_eq!(ready.status, 200, "{}", ready.text());
    eventually("the state is visible", || {
        broker.rest.get("/ready").text().contains("session store is full").then_some(())
    });
    assert!(broker.rest.metric("ciqadamq_session_store_refused_total", &[]) >= 3.0);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.expect("chat/ua/x", "kept");
    assert!(phone.ping());
    eventually("there is room again", || {
        matches!(publisher.publish(&Publish::new("chat/ua/x", "again", 1)), Outcome::Acked(0)).then_some(())
    });
    assert!(phone.until("chat/ua/x", "again").iter().all(|message| message.text() == "not kept"));
}

#[test]
fn without_persistence_nothing_is_written_and_a_restart_loses_all_sessions() {
    for (key, value) in [("mqtt.persist_messages", "false"), ("mqtt.durability", "memory")] {
        let options = match value {
            "false" => BrokerOptions::new().set(key, false),
            other => BrokerOptions::new().set(key, other),
        };
        let mut broker = Broker::start(options);
        let ua = broker.user("ua");
        let connect = ua.connect(Version::V5, "phone").persistent(600);
        broker.connect(&connect).accepted().0.disconnect();
        assert!(broker.rest.session("phone").is_some());
        broker.restart();
        assert!(broker.rest.session("phone").is_none(), "{key}");
        assert!(!broker.dir().join("data/sessions").exists(), "{key}");
    }
}

#[test]
fn subscriptions_of_one_filter_stay_apart_over_restarts() {
    let mut broker = Broker::start_default();
    let connect = broker.superuser("root").connect(Version::V5, "worker").persistent(600);
    let filters = ["$share/g/jobs", "jobs", "$share/h/jobs"];
    broker.connect(&connect).accepted().0.subscribe(&[&filters[..], &["end"]].concat());
    for removed in 0..=filters.len() {
        come_back(&mut broker, End::Killed);
        let (mut worker, _) = broker.connect(&connect).accepted();
        worker.publish_ok("jobs", "job", 0);
        worker.publish_ok("end", "end", 0);
        assert_eq!(worker.until("end", "end").len(), filters.len() - removed);
        if let Some(filter) = filters.get(removed) {
            assert_eq!(worker.try_subscribe(&[(filter, 2)]), [2]);
            assert_eq!(worker.unsubscribe(&[filter]), [0]);
        }
    }
}

#[test]
fn qos_2_messages_sent_just_before_a_crash_come_again_with_dup() {
    let mut broker = Broker::start_default();
    let root = broker.superuser("root");
    let connect = root.connect(Version::V5, "worker").persistent(600);
    let (mut worker, _) = broker.connect(&connect).accepted();
    assert_eq!(worker.try_subscribe(&[("jobs", 2)]), [2]);
    worker.auto_ack = false;
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend
        .send(&(1..=20).flat_map(|id| publish(Version::V5, &Publish::new("jobs", "job", 2), id)).collect::<Vec<_>>());
    let sent: Vec<_> = (0..20).map(|_| worker.message().packet_id).collect();
    come_back(&mut broker, End::Killed);
    let (mut worker, _) = broker.connect(&connect).accepted();
    for packet_id in sent {
        let again = worker.message();
        assert_eq!((again.packet_id, again.dup), (packet_id, true));
    }
}

/// MQTT-4.3.3-10: until PUBREL, a PUBLISH with the same Packet Identifier must not be delivered again.
#[test]
fn a_qos_2_message_sent_again_without_dup_is_delivered_once() {
    let broker = Broker::start_default();
    let (mut watcher, connect) = (broker.watch(), broker.user("ua").connect(Version::V5, "phone").persistent(600));
    for _ in 0..2 {
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.publish_and_hold(&Publish::new("chatsync", "once", 2), 9);
    }
    assert_eq!(watcher.seen().len(), 1);
}
