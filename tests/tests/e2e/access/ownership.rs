//! A client id belongs to a person as long as a session with it exists.

use std::sync::atomic::{AtomicBool, Ordering};

use ciqadamq_tests::mqtt::{Answer, Publish, reason};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Connect, Link, Version, Watcher, eventually};

#[test]
fn another_user_cannot_take_an_offline_session_or_its_messages() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    for version in Version::COMMON {
        let own = ua.connect(version, "dev1").persistent(600);
        let (mut phone, _) = broker.connect(&own).accepted();
        phone.subscribe(&["chat/ua/#"]);
        phone.disconnect();
        broker.rest.wait_offline("dev1");
        for i in 0..3 {
            watcher.publish("chat/ua/x", &i.to_string());
        }
        for other in Version::COMMON {
            for link in Link::both() {
                for clean in [true, false] {
                    let mut connect = Connect::new(other, link.clone(), "dev1").login(&ub.username, &ub.password);
                    connect.clean = clean;
                    let code = broker.connect(&connect).refused();
                    assert_eq!(code, other.pick(reason::NOT_AUTHORIZED, reason::V3_NOT_AUTHORIZED));
                }
            }
        }
        let wrong = Connect::new(version, Link::Tcp, "dev1").login(&ua.username, "guess");
        assert!(!broker.connect(&wrong).is_accepted());

        let (mut phone, connack) = broker.connect(&own).accepted();
        assert!(connack.session_present, "{version:?}");
        for i in 0..3 {
            phone.expect("chat/ua/x", &i.to_string());
        }
        watcher.publish("chat/ua/x", "still subscribed");
        phone.expect("chat/ua/x", "still subscribed");
        assert_eq!(broker.rest.delete("/api/v1/sessions/dev1").status, 204);
        broker.rest.wait_gone("dev1");
    }
}

#[test]
fn an_online_session_is_not_disturbed() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "dev1");
        phone.subscribe(&["chat/ua/#"]);
        for other in Version::COMMON {
            let code = broker.connect(&ub.connect(other, "dev1")).refused();
            assert_eq!(code, other.pick(reason::NOT_AUTHORIZED, reason::V3_NOT_AUTHORIZED));
            let wrong = Connect::new(other, Link::Tcp, "dev1").login(&ua.username, "guess");
            assert_eq!(broker.connect(&wrong).refused(), other.pick(0x86, 4));
            let nobody = Connect::new(other, Link::Tcp, "dev1").login("nobody", "guess");
            assert_eq!(broker.connect(&nobody).refused(), other.pick(0x86, 4));
        }
        assert!(phone.ping());
        watcher.publish("chat/ua/x", "here");
        phone.expect("chat/ua/x", "here");
        phone.disconnect();
    }
}

#[test]
fn the_same_person_may_take_over_with_another_token() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let old = broker.create("old-token", "ua", false, false);
    let new = broker.create("new-token", "ua", false, false);
    let (mut first, _) = broker.connect(&old.connect(Version::V5, "dev1").persistent(600)).accepted();
    first.subscribe(&["chat/ua/#"]);
    first.disconnect();
    broker.rest.wait_offline("dev1");
    watcher.publish("chat/ua/x", "waiting");
    let (mut second, connack) = broker.connect(&new.connect(Version::V5, "dev1").persistent(600)).accepted();
    assert!(connack.session_present);
    second.expect("chat/ua/x", "waiting");
    // The session now belongs to the new user, so deleting the old user does not end it.
    broker.rest.delete_user("old-token");
    assert!(second.ping());
    broker.rest.delete_user("new-token");
    assert_eq!(second.expect_closed(), Some(reason::ADMINISTRATIVE));
}

/// During a login storm, a client gives up and reconnects. Its first CONNECT may finish authentication last.
#[test]
fn the_later_of_two_connections_stays_whichever_login_ends_last() {
    let options = BrokerOptions::new().set("auth.argon2.m_cost", 131_072).set("auth.argon2.t_cost", 4);
    let broker = Broker::start(options);
    let quick = broker.create("quick", "ua", false, false);
    // This login caches the password, so later ones need no hash.
    broker.client(&quick, Version::V5, "before").disconnect();
    for version in Version::COMMON {
        for persistent in [false, true] {
            let slow = broker.create("slow", "ua", false, false);
            let connect = |account: &Account| {
                let connect = account.connect(version, "phone");
                if persistent { connect.persistent(600) } else { connect }
            };
            let mut earlier = Client::open(&connect(&slow), broker.tcp).unwrap();
            earlier.send(&connect(&slow).encode());
            eventually("its password is being hashed", || {
                (broker.rest.metric("ciqadamq_auth_hashing", &[]) >= 1.0).then_some(())
            });
            let before = broker.rest.metric("ciqadamq_auth_logins_total", &["ok"]);
            let (mut later, _) = broker.connect(&connect(&quick)).accepted();
            assert_eq!(
                broker.rest.metric("ciqadamq_auth_logins_total", &["ok"]),
                before + 1.0,
                "the slow one was quicker"
            );
            earlier.connack().unavailable();
            assert!(later.ping(), "{version:?}: kicked by an earlier connection");
            later.disconnect();
            broker.rest.delete_user("slow");
            // After the refused login, the client can connect as usual.
            broker.connect(&connect(&quick)).accepted().0.disconnect();
            if persistent {
                assert_eq!(broker.rest.delete("/api/v1/sessions/phone").status, 204);
            }
            broker.rest.wait_gone("phone");
        }
    }
}

#[test]
fn a_client_id_is_free_again_when_its_session_has_ended() {
    let broker = Broker::start_default();
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    for version in Version::COMMON {
        broker.client(&ua, version, "dev1").disconnect();
        broker.rest.wait_gone("dev1");
        broker.client(&ub, version, "dev1").disconnect();
        broker.rest.wait_gone("dev1");
    }
}

#[test]
fn connections_are_bounded() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_connections", 3));
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let mut clients: Vec<_> = (0..3).map(|n| broker.client(&ua, version, &format!("client{n}"))).collect();
        for link in Link::both() {
            let more = Connect::new(version, link, "more").login(&ua.username, &ua.password);
            // The engine counts a connection a moment after its CONNACK.
            ciqadamq_tests::eventually("one more is refused", || {
                matches!(broker.connect(&more), Answer::Closed).then_some(())
            });
        }
        // Taking over one's own session does not count as another connection.
        let mut again = broker.client(&ua, version, "client0");
        assert!(again.ping() && clients[1..].iter_mut().all(Client::ping));
        drop((again, clients));
        for n in 0..3 {
            broker.rest.wait_gone(&format!("client{n}"));
        }
    }
}

/// A phone passes to another user, and keeps its client id.
fn assert_the_next_user_inherits_no_messages(
    broker: &Broker,
    watcher: &mut Watcher,
    before: &Connect,
    next: &Account,
    round: u32,
) {
    let (mut first, _) = broker.connect(before).accepted();
    first.subscribe(&["chat/ua/#"]);
    // Many of the messages for this subscription are still undelivered.
    first.disconnect();
    let client_id = String::from_utf8_lossy(&before.client_id).into_owned();
    let mut second =
        eventually("the client id is free", || match broker.connect(&next.connect(Version::V5, &client_id)) {
            Answer::Accepted(client, _) => Some(client),
            _ => None,
        });
    second.subscribe(&["chat/ub/#"]);
    let end = round.to_string();
    watcher.publish("chat/ub/end", &end);
    second.expect("chat/ub/end", &end);
    second.disconnect();
}

#[test]
fn the_next_user_of_a_client_id_gets_no_messages_of_the_previous_one() {
    let broker = Broker::start_default();
    let (root, ua, ub) = (broker.superuser("root"), broker.user("ua"), broker.user("ub"));
    let (mut backend, mut watcher) = (broker.client(&root, Version::V5, "backend"), broker.watch());
    for n in 0..60 {
        backend.publish(&Publish::new(format!("chat/ua/{n}"), "secret", 1).retained());
    }
    for round in 0..20 {
        let version = if round % 2 == 0 { Version::V311 } else { Version::V5 };
        assert_the_next_user_inherits_no_messages(
            &broker,
            &mut watcher,
            &ua.connect(version, &format!("retained{round}")),
            &ub,
            round,
        );
    }
    for n in 0..60 {
        backend.publish(&Publish::new(format!("chat/ua/{n}"), "", 1).retained());
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                backend.publish_ok("chat/ua/live", "secret", 1);
            }
        });
        for round in 0..20 {
            let version = if round % 2 == 0 { Version::V311 } else { Version::V5 };
            assert_the_next_user_inherits_no_messages(
                &broker,
                &mut watcher,
                &ua.connect(version, &format!("live{round}")),
                &ub,
                round,
            );
        }
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_new_connection_does_not_resume_a_clean_session() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for (n, (before, after)) in Version::COMMON.into_iter().flat_map(|v| Version::COMMON.map(|w| (v, w))).enumerate() {
        let id = format!("phone{n}");
        let (mut old, _) = broker.connect(&ua.connect(before, &id)).accepted();
        old.subscribe(&["chat/ua/#"]);
        let (mut new, connack) = broker.connect(&ua.connect(after, &id).persistent(600)).accepted();
        assert!(!connack.session_present, "{before:?}, {after:?}");
        new.subscribe(&["updates/ua/#"]);
        watcher.publish("chat/ua/x", "not subscribed");
        watcher.publish("updates/ua/x", "end");
        new.expect("updates/ua/x", "end");
    }
}

#[test]
fn a_login_with_fewer_rights_does_not_inherit_what_it_may_not_see() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    for version in Version::COMMON {
        for (superuser, admin, filter, topic) in
            [(true, false, "#", "chat/ub/secret"), (false, true, "adminfanout/#", "adminfanout/x")]
        {
            let strong = broker.create("strong", "ua", superuser, admin);
            let weak = broker.create("weak", "ua", false, false);
            let (mut first, _) = broker.connect(&strong.connect(version, "dev1").persistent(600)).accepted();
            first.subscribe(&[filter]);
            first.disconnect();
            broker.rest.wait_offline("dev1");
            watcher.publish(topic, "queued");

            let (mut second, connack) = broker.connect(&weak.connect(version, "dev1").persistent(600)).accepted();
            assert!(!connack.session_present, "{version:?} {filter}");
            second.subscribe(&["chat/ua/#"]);
            watcher.publish(topic, "live");
            watcher.publish("chat/ua/x", "own");
            // The first message that it receives is one that it may read.
            second.expect("chat/ua/x", "own");
            for user in ["strong", "weak"] {
                broker.rest.delete_user(user);
            }
            broker.rest.wait_gone("dev1");
        }
    }
}
