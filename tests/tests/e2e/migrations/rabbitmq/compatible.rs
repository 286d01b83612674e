//! `rabbitmq.compatible`: what devices notice.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{ADMIN, definitions, import, login, start};
use ciqadamq_tests::{Broker, Version, command};

#[test]
fn the_session_of_a_vhost_login_survives_a_restart() {
    let (mut broker, api) = start();
    api.create("device", r"^news\.");
    let mut phone = broker.connect(&login("/:device", "phone").persistent(600)).accepted().0;
    phone.subscribe(&["news/#"]);
    phone.disconnect();
    assert_eq!(broker.rest.wait_offline("phone")["username"], "device");
    broker.restart();
    api.publish("news.today", "queued");
    broker.connect(&login("device", "phone").persistent(600)).accepted().0.expect("news/today", "queued");

    assert_eq!(broker.connect(&login("other:device", "other")).refused(), 0x87);
    let native = broker.create("app:device", "u2", false, false);
    broker.client(&native, Version::V5, "native").subscribe(&["+/u2/#"]);
}

#[test]
fn a_forbidden_will_is_dropped() {
    let (broker, api) = start();
    api.create("device", "");
    api.set_topics("device", r"^state\.", "");
    let mut watcher = broker.watch();
    for topic in ["chat/u2/m", "state.phone"] {
        broker.connect(&login("device", "phone").will(Publish::new(topic, "will", 1).retained())).accepted().0.cut();
        broker.rest.wait_gone("phone");
    }
    assert_eq!(watcher.client().until("state/phone", "will"), []);
    watcher.client().subscribe(&["chat/u2/m"]);
    assert_eq!(watcher.seen(), []);
}

#[test]
fn dots_separate_levels_and_a_star_is_a_wildcard() {
    let (broker, _) = start();
    let [mut reader, mut writer] = ["reader", "writer"].map(|id| broker.connect(&login(ADMIN, id)).accepted().0);
    reader.subscribe(&["a.*.c", "b/+", "c.#", "end"]);
    for topic in ["a/b/c", "b/v1.2", "c/v1.2", "end"] {
        writer.publish_ok(topic, "", 1);
    }
    let topics: Vec<_> = reader.until("end", "").into_iter().map(|message| message.topic).collect();
    assert_eq!(topics, ["a/b/c", "c/v1/2"]);
    assert_eq!(reader.unsubscribe(&["a.*.c", "c.#"]), [0, 0]);
}

#[test]
fn the_defaults_are_not_compatible() {
    let broker = Broker::start_default();
    import(&broker, &definitions([("device", "^a", "^a")]), &[]);
    assert_eq!(broker.connect(&login("/:device", "phone")).refused(), 0x86);
    assert_eq!(broker.connect(&login("device", "phone").will(Publish::new("updates", "", 1))).refused(), 0x87);
    let mut phone = broker.connect(&login("device", "phone").will(Publish::new("a", "", 1))).accepted().0;
    phone.subscribe(&["a/+"]);
    phone.publish_ok("a/v1.2", "", 0);
    phone.expect("a/v1.2", "");
}

#[test]
fn the_sample_configuration_is_valid() {
    let (dir, sample) =
        (tempfile::tempdir().unwrap(), concat!(env!("CARGO_MANIFEST_DIR"), "/../configs/rabbitmq.toml"));
    let output = command(dir.path()).args(["check-config", "--config", sample]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
