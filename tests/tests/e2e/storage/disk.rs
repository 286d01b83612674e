//! The session store's disk is full or read-only. The tests mount a small tmpfs, which needs root on Linux.

use std::fs;
use std::process::Command;

use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind, subscribe, unsubscribe};
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Cluster, Connect, DiskError, Host, Outcome, SmallDisk, Version, WAIT, eventually,
    eventually_within,
};

/// The CONNECT of the persistent session that messages are queued for.
fn phone_of(ua: &Account) -> Connect {
    ua.connect(Version::V5, "phone").persistent(600)
}

/// A broker whose session store is on a small disk, with one offline session.
fn on_a_small_disk(size: &str) -> (Broker, SmallDisk, [Account; 2]) {
    let mut broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    broker.sigterm();
    let disk = SmallDisk::mount_with(&broker, "sessions", size);
    broker.start_again();
    let (mut phone, _) = broker.connect(&phone_of(&ua)).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.disconnect();
    (broker, disk, [root, ua])
}

#[test]
fn a_disk_that_fills_is_a_warning_first_and_critical_once_messages_are_refused() {
    let smallest_site = BrokerOptions::new().set("limits.memory_bytes", "1GB").set("limits.disk_bytes", "1GB");
    let mut broker = Broker::start(smallest_site);
    broker.sigterm();
    let disk = SmallDisk::mount_with(&broker, "sessions", "size=200m");
    broker.start_again();
    // This much stays free when such a site's store is full.
    assert_eq!(broker.cli("status", 0).trim(), "no problems");

    disk.fill_but(100 << 20);
    let problem = broker.rest.wait_for_problem("node", "0");
    assert_eq!(problem["severity"], "warning");
    assert!(
        problem["cause"].as_str().unwrap().contains("disk-low: the disk of the data directory has less than 128 MiB")
    );

    disk.empty();
    disk.fill();
    broker.rest.wait_for_problem_series(&["node", "session-store", "critical"], 1.0);
    broker.rest.wait_for_problem_series(&["node", "disk-low", "warning"], 1.0);
    assert!(broker.cli("status", 1).contains("[critical]\n  Free space"));

    disk.empty();
    eventually("the report ends", || broker.rest.get("/api/v1/problems").json()["problems"][0].is_null().then_some(()));
}

/// The free space is much less than the queue that stays.
#[test]
fn a_purge_frees_a_full_disk() {
    const MESSAGE_BYTES: usize = 512 << 10;
    const PAIRS: u8 = 40;
    let (broker, disk, [root, ua]) = on_a_small_disk(SmallDisk::SIZE_FOR_PURGE);
    let tablet = ua.connect(Version::V5, "tablet").persistent(600);
    let (mut client, _) = broker.connect(&tablet).accepted();
    client.subscribe(&["chat/ua/purged"]);
    client.disconnect();
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    for number in 0..PAIRS {
        let kept = Publish::new("chat/ua/x", vec![number; MESSAGE_BYTES], 1);
        publisher.publish_burst([kept, Publish::new("chat/ua/purged", vec![0; MESSAGE_BYTES * 5 / 4], 1)]);
    }
    let kept_bytes = (usize::from(PAIRS) * MESSAGE_BYTES) as f64;
    let disk_bytes = || broker.rest.metric("ciqadamq_session_store_disk_bytes", &[]);
    disk.wait_for_checkpoint(usize::from(PAIRS) * MESSAGE_BYTES * 9 / 4);
    assert!(disk_bytes() > 2.0 * kept_bytes);
    disk.fill_but(10 << 20);

    assert_eq!(broker.rest.delete("/api/v1/sessions/tablet/messages").json()["purged"], PAIRS);
    eventually_within(4 * WAIT, "the space is freed", || (disk_bytes() < 1.2 * kept_bytes).then_some(()));
    let (mut phone, _) = broker.connect(&phone_of(&ua)).accepted();
    (0..PAIRS).for_each(|number| assert!(phone.message().payload == vec![number; MESSAGE_BYTES]));
}

#[test]
fn a_full_disk_refuses_only_messages_that_need_storing_until_space_is_freed() {
    let (mut broker, disk, [root, ua]) = on_a_small_disk(SmallDisk::SIZE);
    let connect = phone_of(&ua);
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    for n in 0..10 {
        publisher.publish_ok("chat/ua/x", &n.to_string(), 1);
    }
    disk.fill();
    eventually("the disk is found full", || {
        (broker.rest.metric("ciqadamq_session_store_writable", &[]) == 0.0).then_some(())
    });
    assert_eq!(publisher.publish(&Publish::new("chat/ua/x", "refused", 1)), Outcome::Acked(0x97));
    assert_eq!(publisher.publish(&Publish::new("chat/ua/x", "refused", 2)), Outcome::Acked(0x97));
    let mut old = broker.client(&root, Version::V311, "old");
    assert!(matches!(old.publish(&Publish::new("chat/ua/x", "refused", 1)), Outcome::Closed(_)));
    // Clean sessions need no disk, and QoS 0 promises nothing.
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["other"]);
    publisher.publish_ok("other", "goes on", 1);
    reader.expect("other", "goes on");
    // A persistent client can still connect, unsubscribe and disconnect.
    let other = ua.connect(Version::V311, "other").persistent(600);
    let (mut client, _) = broker.connect(&other).accepted();
    client.subscribe(&["chat/ua/y"]);
    client.unsubscribe(&["chat/ua/y"]);
    client.disconnect();
    eventually("the state is visible", || {
        let is_told = broker.rest.get("/ready").text().contains("disk of the session store is full");
        (is_told && broker.rest.metric("ciqadamq_session_store_writable", &[]) == 0.0).then_some(())
    });
    assert!(broker.is_ready(), "clients may come all the same");
    broker.kill9();
    broker.start_again();
    let session = broker.rest.session("other").expect("what brings no message is on the disk");
    assert_eq!(session["subscriptions"], 0, "{session}");
    publisher = broker.client(&root, Version::V5, "publisher");
    disk.empty();
    eventually("it recovers by itself", || {
        let outcome = publisher.publish(&Publish::new("chat/ua/x", "kept again", 1));
        matches!(outcome, Outcome::Acked(0)).then_some(())
    });
    broker.kill9();
    broker.start_again();
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    for n in 0..10 {
        phone.expect("chat/ua/x", &n.to_string());
    }
    phone.expect("chat/ua/x", "kept again");
    let (_, connack) = broker.connect(&other).accepted();
    assert!(connack.session_present);
}

#[test]
fn removals_are_not_acknowledged_while_the_log_cannot_be_written() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connect = phone_of(&ua);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/x"]);
    phone.disconnect();
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    let retained = |payload: &str| Publish::new("retained", payload, 1).retained();
    assert!(matches!(publisher.publish(&retained("there")), Outcome::Acked(0 | 0x10)));
    // Without its directory, the log cannot start a new segment once the current 16 MiB are full.
    let log = broker.dir().join("data/sessions/raft/log");
    let away = log.with_file_name("away");
    fs::rename(&log, &away).unwrap();
    let large = "x".repeat(256 << 10);
    eventually("the log is full", || {
        match publisher.publish(&Publish::new("chat/ua/x", &large, 1)) {
            Outcome::Acked(code) => (code == 0x80).then_some(()),
            // The message whose commit failed gets no acknowledgement, so reconnect and publish again.
            _ => {
                publisher = broker.client(&root, Version::V5, "publisher");
                None
            }
        }
    });
    assert_eq!(publisher.publish(&retained("")), Outcome::Acked(0x80));
    let none = Publish::new("not/retained", "", 1).retained();
    assert!(matches!(publisher.publish(&none), Outcome::Acked(0 | 0x10)));
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.send(&unsubscribe(Version::V5, 1, &["chat/ua/x"]));
    phone.expect_closed();
    fs::rename(&away, &log).unwrap();
    eventually("it recovers by itself", || {
        (broker.rest.metric("ciqadamq_session_store_writable", &[]) == 1.0).then_some(())
    });
    assert_eq!(broker.rest.session("phone").unwrap()["subscriptions"], 1);
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["retained"]);
    reader.expect("retained", "there");
    assert!(matches!(publisher.publish(&retained("")), Outcome::Acked(0 | 0x10)));
}

#[test]
fn what_a_restart_would_undo_is_not_confirmed_while_the_disk_takes_no_writes() {
    let host = Host::build();
    let mut broker = Broker::start(host.run(BrokerOptions::new()));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let (mut phone, _) = broker.connect(&phone_of(&ua)).accepted();
    phone.subscribe(&["chat/ua/old"]);
    let (mut sender, _) = broker.connect(&root.connect(Version::V5, "sender").persistent(600)).accepted();
    let exchange = sender.send_publish(&Publish::new("unheard", "text", 2));
    sender.expect_ack(kind::PUBREC, exchange);

    // The first write that fails is that of a subscription.
    host.set_disk_error(Some(DiskError::NoSpace));
    phone.send(&subscribe(Version::V5, 1, &[("chat/ua/new", 1)]));
    if let Event::Packet(Packet::Suback { codes, .. }) = phone.next(WAIT) {
        assert_eq!(codes, [QUOTA_EXCEEDED]);
    }
    let (mut phone, connack) = broker.connect(&phone_of(&ua)).accepted();
    assert!(connack.session_present);
    assert_eq!(phone.try_subscribe(&[("chat/ua/old", 1), ("chat/ua/new", 1)]), [1, QUOTA_EXCEEDED]);
    broker.client(&ua, Version::V5, "tab").subscribe(&["chat/ua/new"]);
    // paho releases even a refused message.
    let refused = sender.send_publish(&Publish::new("chat/ua/old", "text", 2));
    assert!(matches!(sender.packet(), Packet::Ack { kind: kind::PUBREC, code: QUOTA_EXCEEDED, .. }));
    sender.ack(kind::PUBREL, refused);
    assert!(matches!(sender.packet(), Packet::Ack { kind: kind::PUBCOMP, code: 0x92, .. }));
    sender.ack(kind::PUBREL, exchange);
    sender.expect_closed();

    host.set_disk_error(None);
    eventually("the subscription is granted", || (phone.try_subscribe(&[("chat/ua/new", 1)]) == [1]).then_some(()));
    broker.kill9();
    broker.start_again();
    assert_eq!(broker.rest.session("phone").unwrap()["subscriptions"], 2);
}

#[test]
fn a_read_only_disk_is_named_at_the_start_and_left_alone() {
    let (mut broker, disk, [root, ua]) = on_a_small_disk(SmallDisk::SIZE);
    let connect = phone_of(&ua);
    broker.client(&root, Version::V5, "publisher").publish_ok("chat/ua/x", "kept", 1);
    broker.sigterm();
    disk.make_read_only();
    let config = broker.config();
    let output = broker.run(&["--config", config.to_str().unwrap()]);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("session store") && text.to_lowercase().contains("read-only"), "{text}");
    assert!(Command::new("mount").args(["-o", "remount,rw"]).arg(disk.path()).status().unwrap().success());
    broker.start_again();
    let (mut phone, connack) = broker.connect(&connect).accepted();
    assert!(connack.session_present);
    phone.expect("chat/ua/x", "kept");
}

#[test]
fn a_node_that_missed_user_changes_on_a_full_disk_refuses_logins_until_it_has_caught_up() {
    let mut cluster = Cluster::prepare_lean(3, |_| BrokerOptions::new());
    let disk = SmallDisk::mount(&cluster[3], "users");
    for node in cluster.ids() {
        cluster[node].spawn();
    }
    cluster.wait_ready();
    let [gone, stays] = ["gone", "stays"].map(|name| cluster[1].user(name));
    let enters =
        |cluster: &Cluster, account: &Account| cluster[3].connect(&account.connect(Version::V5, &account.userid));
    for account in [&gone, &stays] {
        assert!(enters(&cluster, account).is_accepted());
    }
    // The user store reserves 8 MiB.
    disk.fill_but(4 << 20);
    cluster[1].rest.delete_user(&gone.username);
    cluster.wait_why(3, "users: user changes are refused");
    for account in [&gone, &stays] {
        assert!(!enters(&cluster, account).is_accepted(), "{} got in", account.username);
    }
    let new = cluster[2].user("new");
    disk.empty();
    cluster.wait_ready();
    assert!(!enters(&cluster, &gone).is_accepted(), "a deleted user got in");
    for account in [&stays, &new] {
        assert!(enters(&cluster, account).is_accepted(), "{} does not get in", account.username);
    }
}

#[test]
fn a_single_node_accepts_logins_while_user_changes_are_refused() {
    let mut broker = Broker::start_default();
    broker.sigterm();
    let disk = SmallDisk::mount(&broker, "users");
    broker.start_again();
    let ua = broker.user("ua");
    disk.fill_but(0);
    eventually("a change is refused", || {
        let user = serde_json::json!({ "username": "ub", "userid": "ub", "password": "pw" });
        let status = broker.rest.post("/api/v1/users", &user).status;
        broker.rest.delete("/api/v1/users/ub");
        (status == 503).then_some(())
    });
    for _ in 0..20 {
        broker.client(&ua, Version::V5, "phone").disconnect();
    }
    disk.empty();
    eventually("users can be changed again", || {
        (broker.rest.delete("/api/v1/users/ua-token").status == 204).then_some(())
    });
    assert!(!broker.connect(&ua.connect(Version::V5, "phone")).is_accepted());
}
