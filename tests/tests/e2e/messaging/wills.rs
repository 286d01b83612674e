//! Will Messages. The ACL checks a Will at CONNECT, because it is published later without another check.

use std::thread;

use ciqadamq_tests::mqtt::{Answer, Properties, Publish, id, kind, packet, reason};
use ciqadamq_tests::{Broker, Connect, Link, Version};

#[test]
fn a_will_on_a_topic_that_may_not_be_published_refuses_the_connect() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    let mut victim = broker.client(&ub, Version::V5, "victim");
    victim.subscribe(&["+/ub/#"]);
    let mut attackers = Vec::new();
    for version in Version::COMMON {
        for link in Link::both() {
            for topic in
                ["chat/ub/m/all", "chat/ua/m/all", "$SYS/x", "$delayed/1/chat/ub/x", "$share/g/x", "a/#", "+/ub/x", "#"]
            {
                for retain in [false, true] {
                    for delay in [None, Some(1)] {
                        let mut will = Publish { retain, ..Publish::new(topic, "forged will", 1) };
                        if let Some(secs) = delay {
                            will.properties = Properties::new().int(id::WILL_DELAY, secs);
                        }
                        // The broker delays the refusals of one Client Identifier.
                        let client_id = format!("attacker{}", attackers.len());
                        let connect = Connect::new(version, link.clone(), &client_id);
                        attackers.push(client_id);
                        let connect = connect.login(&ua.username, &ua.password).persistent(60).will(will);
                        match broker.connect(&connect) {
                            Answer::Refused(code) => {
                                let expected = version.pick(reason::NOT_AUTHORIZED, reason::V3_NOT_AUTHORIZED);
                                assert_eq!(code, expected, "{topic} {version:?}");
                            }
                            // A Topic Name with a wildcard makes the packet malformed, so the broker may close without
                            // asking the ACL.
                            Answer::Closed => assert!(topic.contains(['#', '+']), "{topic} {version:?}"),
                            Answer::Accepted(..) => panic!("{topic} {version:?} {link:?} was let in"),
                        }
                        if !version.is_v5() {
                            break;
                        }
                    }
                }
            }
        }
    }
    assert!(attackers.iter().all(|client_id| broker.rest.session(client_id).is_none()));
    // An allowed Will comes last. Any of the refused ones would have arrived before it.
    let control = ua.connect(Version::V311, "control").will(Publish::new("updates", "control", 1));
    broker.connect(&control).accepted().0.cut();
    watcher.expect("updates", "control");
    assert_eq!(watcher.seen(), []);
    watcher.publish("end/ub", "end");
    assert_eq!(victim.until("end/ub", "end"), []);
}

#[test]
fn a_refused_retained_will_leaves_nothing_behind() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let will = Publish::new("chat/ub/m", "forged", 1).retained();
    broker.connect(&ua.connect(Version::V311, "attacker").will(will)).refused();
    let control = ua.connect(Version::V311, "control").will(Publish::new("updates", "control", 1).retained());
    broker.connect(&control).accepted().0.cut();
    watcher.expect("updates", "control");
    let root = broker.superuser("root");
    let topics = ciqadamq_tests::eventually("the allowed will is retained", || {
        let mut late = broker.client(&root, Version::V5, "late");
        late.subscribe(&["#"]);
        late.publish_ok("end", "end", 1);
        let topics: Vec<_> = late.until("end", "end").into_iter().map(|message| message.topic).collect();
        topics.contains(&"updates".to_owned()).then_some(topics)
    });
    assert_eq!(topics, ["updates"]);
}

#[test]
fn an_allowed_will_fires_when_the_connection_is_lost() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        for link in Link::both() {
            let connect = Connect::new(version, link, "phone").login(&ua.username, &ua.password);
            let connect = connect.will(Publish::new("updates", "lost", 1));
            broker.connect(&connect).accepted().0.cut();
            watcher.expect("updates", "lost");
        }
    }
}

#[test]
fn an_allowed_will_fires_when_the_keep_alive_runs_out() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").keep_alive(1).will(Publish::new("updates", "silent", 1));
        let (mut phone, _) = broker.connect(&connect).accepted();
        watcher.expect("updates", "silent");
        phone.expect_closed();
    }
}

#[test]
fn an_allowed_will_fires_when_the_same_user_takes_the_session_over() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").will(Publish::new("updates", "replaced", 1));
        let (mut first, _) = broker.connect(&connect).accepted();
        let (second, _) = broker.connect(&ua.connect(version, "phone")).accepted();
        first.expect_closed();
        watcher.expect("updates", "replaced");
        second.disconnect();
    }
}

/// MQTT-3.1.2-8: the previous connection was closed without a DISCONNECT that would discard its Will.
#[test]
fn a_will_fires_when_another_connection_resumes_the_session_unless_it_has_a_delay() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(60);
        let (mut first, _) = broker.connect(&connect.clone().will(Publish::new("updates", "gone", 1))).accepted();
        let (mut second, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        first.expect_closed();
        // The Will is published before the new connection is accepted, so subscribers see the newer state last.
        second.publish_ok("updates", "here", 1);
        watcher.expect("updates", "gone");
        watcher.expect("updates", "here");
        second.disconnect();
        broker.rest.wait_offline("phone");
    }
    let properties = Properties::new().int(id::WILL_DELAY, 1);
    let delayed = Publish { properties, ..Publish::new("updates", "never", 1) };
    let connect = ua.connect(Version::V5, "phone").persistent(60);
    let (_first, _) = broker.connect(&connect.clone().will(delayed)).accepted();
    let (mut second, _) = broker.connect(&connect).accepted();
    std::thread::sleep(std::time::Duration::from_millis(1_200));
    second.publish_ok("updates", "here", 1);
    watcher.expect("updates", "here");
}

#[test]
fn a_will_delayed_beyond_its_session_fires_when_the_session_ends() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let mut wanted: Vec<String> = (0..30).map(|n| format!("phone {n}")).collect();
    for text in &wanted {
        let properties = Properties::new().int(id::WILL_DELAY, 30);
        let will = Publish { properties, ..Publish::new("updates", text, 1) };
        let (phone, _) = broker.connect(&ua.connect(Version::V5, text).persistent(1).will(will)).accepted();
        phone.disconnect_with(reason::WITH_WILL, &Properties::new());
    }
    while !wanted.is_empty() {
        let text = watcher.client().message().text();
        wanted.retain(|wanted| *wanted != text);
    }
}

#[test]
fn a_will_does_not_fire_after_disconnect() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").will(Publish::new("updates", "never", 1));
        broker.connect(&connect).accepted().0.disconnect();
        broker.rest.wait_gone("phone");
    }
    assert_eq!(watcher.seen(), []);
}

/// With many clients at once, the next connection often arrives before the previous DISCONNECT is read.
#[test]
fn a_will_does_not_fire_when_a_reconnect_overtakes_the_disconnect() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    thread::scope(|scope| {
        for phone in 0..40 {
            let connect = ua.connect(Version::V311, &format!("phone{phone}")).persistent(60);
            let connect = connect.will(Publish::new("updates", "lost", 1));
            let broker = &broker;
            scope.spawn(move || {
                for _ in 0..40 {
                    let (mut phone, _) = broker.connect(&connect).accepted();
                    phone.send(&packet(kind::DISCONNECT, 0, &[]));
                }
            });
        }
    });
    let wills = watcher.seen().into_iter().filter(|(topic, _)| topic == "updates").count();
    assert_eq!(wills, 0);
}

/// Repeated connections of one client must not use more memory than a single one.
#[test]
fn a_client_that_comes_and_goes_leaves_nothing_of_its_connections() {
    const KB: u64 = 60;
    let broker = Broker::start_default();
    let ua = broker.user("ua");
    let will = |delay| {
        let properties = Properties::new().int(id::WILL_DELAY, delay);
        Publish { properties, ..Publish::new("updates", "w".repeat(KB as usize * 1024), 1) }
    };
    let come_and_go = |times: u64| {
        for _ in 0..times {
            let connect = ua.connect(Version::V5, "phone").persistent(600);
            broker.connect(&connect.clone().will(will(0))).accepted().0.disconnect();
            let (phone, _) = broker.connect(&connect.will(will(500))).accepted();
            phone.disconnect_with(reason::WITH_WILL, &Properties::new());
        }
    };
    come_and_go(20);
    let before = broker.resident_kb().expect("this test needs /proc");
    let times = 300;
    come_and_go(times);
    broker.wait_resident_below(before + times * KB / 2);
}

#[test]
fn a_will_fires_after_a_disconnect_that_asks_for_it() {
    let mut broker = Broker::start_default();
    let mut watcher = broker.watch();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let delayed = |text: &str, secs| Publish {
        properties: Properties::new().int(id::WILL_DELAY, secs),
        ..Publish::new("updates", text, 1)
    };
    let leave = |broker: &Broker, client_id: &str, will: Publish| {
        let connect = ua.connect(Version::V5, client_id).persistent(60).will(will);
        let (phone, _) = broker.connect(&connect).accepted();
        phone.disconnect_with(reason::WITH_WILL, &Properties::new());
        broker.rest.wait_offline(client_id);
    };
    let clean = ua.connect(Version::V5, "clean").will(delayed("its session ends at once", 60));
    broker.connect(&clean).accepted().0.disconnect_with(reason::WITH_WILL, &Properties::new());
    watcher.expect("updates", "its session ends at once");
    leave(&broker, "phone", Publish::new("updates", "at once", 1));
    watcher.expect("updates", "at once");
    leave(&broker, "back", delayed("never", 1));
    let (back, _) = broker.connect(&ua.connect(Version::V5, "back").persistent(60)).accepted();
    leave(&broker, "phone", delayed("later", 2));
    watcher.expect("updates", "later");
    assert_eq!(watcher.seen(), []);
    back.disconnect();
    // The Will also survives a crash.
    leave(&broker, "phone", delayed("after a crash", 3).retained());
    broker.kill9();
    broker.start_again();
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["updates"]);
    reader.expect("updates", "after a crash");
}

#[test]
fn a_deleted_user_leaves_no_will() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    for version in Version::COMMON {
        let ua = broker.user("ua");
        let connect = ua.connect(version, "phone").will(Publish::new("updates", "never", 1));
        let (mut phone, _) = broker.connect(&connect).accepted();
        broker.rest.delete_user(&ua.username);
        phone.expect_closed();
        broker.rest.wait_gone("phone");
    }
    assert_eq!(watcher.seen(), []);
}

#[test]
fn a_delayed_will_of_a_user_deleted_meanwhile_is_not_sent() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    let delayed = |text: &str| Publish {
        properties: Properties::new().int(id::WILL_DELAY, 2),
        ..Publish::new("updates", text, 1)
    };
    let deleted = ua.connect(Version::V5, "phone-a").persistent(60).will(delayed("never"));
    broker.connect(&deleted).accepted().0.cut();
    broker.rest.wait_offline("phone-a");
    // A control: another user's Will with the same delay starts later. When it arrives, the first would have been due.
    let control = ub.connect(Version::V5, "phone-b").persistent(60).will(delayed("control"));
    broker.connect(&control).accepted().0.cut();
    broker.rest.delete_user(&ua.username);
    watcher.expect("updates", "control");
    assert_eq!(watcher.seen(), []);
}
