//! Reply codes, and whether they close the channel or the connection.

use ciqadamq_tests::BrokerOptions;
use ciqadamq_tests::amqp::{Client, Closed, Confirm, Fields, Login, Message, Native, Queue, method, table};
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, Site};
use serde_json::json;

shared_cases![
    a_refused_login_closes_the_connection,
    an_update_of_the_secret_changes_nothing,
    prefetch_size_and_immediate_close_the_connection,
    a_reserved_queue_name_gives_403,
    an_unknown_queue_or_exchange_gives_404,
    the_exclusive_queue_of_another_connection_gives_405,
    a_different_declaration_gives_406,
    an_unknown_exchange_type_gives_406,
    a_bad_tag_user_id_expiration_or_size_gives_406,
    a_channel_error_spares_the_other_channels,
];

fn a_refused_login_closes_the_connection(site: &Site) {
    assert_eq!(Login::new(ADMIN, "wrong").connect(site.amqp).err(), Some(Closed::Connection(403)));
    let elsewhere = Login { vhost: "missing".into(), ..Login::new(ADMIN, PASSWORD) };
    assert_eq!(elsewhere.connect(site.amqp).err(), Some(Closed::Connection(530)));
    site.api.ok("PUT", "users/bare", &json!({"password": PASSWORD, "tags": ""}));
    assert_eq!(site.log_in("bare").err(), Some(Closed::Connection(530)));
}

fn an_update_of_the_secret_changes_nothing(site: &Site) {
    let mut backend = site.backend();
    backend.channel = 0;
    backend.call(method::CONNECTION_UPDATE_SECRET, &Fields::new().long_bytes(b"other").short_text("renewal")).unwrap();
    backend.open_channel().unwrap();
    assert!(site.log_in(ADMIN).is_ok());
}

fn prefetch_size_and_immediate_close_the_connection(site: &Site) {
    let mut backend = site.backend();
    backend.cast(method::BASIC_QOS, &Fields::new().long(1000).short(0).bits(&[false]));
    expect_unsupported(backend, "prefetch_size");
    let mut backend = site.backend();
    backend.send(&backend.publish_frames(&Message::new("now", "x"), [false, true]).concat());
    expect_unsupported(backend, "immediate");
}

fn a_reserved_queue_name_gives_403(site: &Site) {
    site.backend().expect_channel_close(403, |backend| backend.declare(&Queue::durable("amq.x")));
}

fn an_unknown_queue_or_exchange_gives_404(site: &Site) {
    let backend = &mut site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.expect_channel_close(404, |backend| backend.inspect("missing"));
    backend.expect_channel_close(404, |backend| backend.bind("missing", "key"));
    backend.expect_channel_close(404, |backend| backend.consume("missing"));
    backend.expect_channel_close(404, |backend| backend.get("missing", true));
    backend.expect_channel_close(404, |backend| backend.purge("missing"));
    backend.expect_channel_close(404, |backend| backend.declare_exchange("missing", "topic", true));
    backend.expect_channel_close(404, |backend| backend.bind_to("missing", &queue, "key"));
    let message = Message { exchange: "missing".into(), ..Message::new("key", "x") };
    backend.expect_channel_close(404, |backend| backend.publish(&message));
}

fn the_exclusive_queue_of_another_connection_gives_405(site: &Site) {
    let mut owner = site.backend();
    let queue = owner.declare_bound(&Queue::exclusive("locked"), &[]);
    owner.fill(&queue, &["kept"]);
    let other = &mut site.backend();
    other.expect_channel_close(405, |other| other.declare(&Queue::exclusive(&queue)));
    other.expect_channel_close(405, |other| other.inspect(&queue));
    other.expect_channel_close(405, |other| other.bind(&queue, "key"));
    other.expect_channel_close(405, |other| other.consume(&queue));
    other.expect_channel_close(405, |other| other.get(&queue, true));
    other.expect_channel_close(405, |other| other.purge(&queue));
    other.expect_channel_close(405, |other| other.delete(&queue));
    assert_eq!(owner.drain(&queue), ["kept"]);
}

fn a_different_declaration_gives_406(site: &Site) {
    let backend = &mut site.backend();
    let queue = || Queue::durable("settled").with("x-message-ttl", 600_000);
    backend.declare(&queue()).unwrap();
    backend.fill("settled", &["kept"]);
    for (name, different) in [
        ("durable", Queue { is_durable: false, ..queue() }),
        ("auto_delete", Queue { is_auto_delete: true, ..queue() }),
        ("x-message-ttl", queue().with("x-message-ttl", 1)),
        ("x-message-ttl", Queue::durable("settled")),
        ("x-queue-type", queue().with("x-queue-type", "quorum")),
        ("x-max-length", Queue::durable("invalid").with("x-max-length", -1)),
    ] {
        backend.expect_channel_close(406, |backend| backend.declare(&different));
        assert!(backend.close_text.contains(name), "{name}: {}", backend.close_text);
    }
    assert_eq!(backend.declare(&queue().with("x-queue-type", "classic")).unwrap().messages, 1);
}

fn an_unknown_exchange_type_gives_406(site: &Site) {
    let backend = &mut site.backend();
    for kind in ["x-delayed-message", "misspelt"] {
        backend.expect_channel_close(406, |backend| backend.declare_exchange("later", kind, false));
        assert!(backend.close_text.contains("exchange type"), "{}", backend.close_text);
    }
}

fn a_bad_tag_user_id_expiration_or_size_gives_406(site: &Site) {
    let backend = &mut site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &["checked"]);
    backend.fill(&queue, &["once"]);
    let tag = backend.get(&queue, false).unwrap().unwrap().tag;
    backend.ack(tag);
    backend.ack(tag);
    backend.expect_channel_close(406, |backend| backend.wait_for(&[]));
    for message in [
        Message::new("checked", "x").with(|properties| properties.user_id = Some("somebody-else".into())),
        Message::new("checked", "x").with(|properties| properties.expiration = Some("soon".into())),
        Message::new("checked", vec![0; (16 << 20) + 1]),
    ] {
        backend.expect_channel_close(406, |backend| backend.publish(&message));
    }
    assert_eq!(backend.get(&queue, true), Ok(None));
}

fn a_channel_error_spares_the_other_channels(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.consume(&queue).unwrap();
    let consuming = backend.channel;
    backend.open_channel().unwrap();
    backend.expect_channel_close(404, |backend| backend.inspect("missing"));
    backend.fill(&queue, &["still here"]);
    backend.channel = consuming;
    assert_eq!(backend.delivery().message.text(), "still here");
}

#[track_caller]
fn expect_unsupported(mut client: Client, feature: &str) {
    assert_eq!(client.closed(), Closed::Connection(540), "{feature}: {}", client.close_text);
    assert!(client.close_text.to_lowercase().contains(feature), "{feature}: {}", client.close_text);
}

#[test]
fn an_unsupported_feature_is_named_and_changes_nothing() {
    let node = Native::start(BrokerOptions::new());
    let mut observer = node.backend();
    let everything = observer.declare_bound(&Queue::exclusive(""), &["#"]);
    let named = |name: &str| Fields::new().short(0).short_text(name);
    let queue = |name, value| named("refused").bits(&[false, true]).table(&table([(name, value)]));
    for (feature, method, arguments) in [
        ("transaction", method::TX_SELECT, Fields::new()),
        ("reject-publish-dlx", method::QUEUE_DECLARE, queue("x-overflow", "reject-publish-dlx".into())),
        (
            "single active",
            method::QUEUE_DECLARE,
            queue("x-single-active-consumer", ciqadamq_tests::amqp::Value::Bool(true)),
        ),
        ("stream", method::QUEUE_DECLARE, queue("x-queue-type", "stream".into())),
    ] {
        let mut backend = node.backend();
        backend.cast(method, &arguments);
        expect_unsupported(backend, feature);
    }
    for header in ["CC", "BCC"] {
        let keys = ciqadamq_tests::amqp::Value::Array(vec!["copy".into()]);
        let mut backend = node.backend();
        backend.send_publish(&Message::new("key", "x").with(|it| it.headers = table([(header, keys)])), false);
        expect_unsupported(backend, &header.to_lowercase());
    }
    assert_eq!(observer.get(&everything, true), Ok(None));
    assert_eq!(observer.publish(&Message::direct("refused", "x")), Ok(Confirm::Returned));
}

#[test]
fn the_text_of_405_says_whether_another_connection_or_the_flag_is_the_cause() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let [mut owner, mut other] = [(); 2].map(|()| site.backend());
    owner.declare(&Queue::exclusive("private")).unwrap();
    owner.declare(&Queue::durable("open")).unwrap();
    for queue in [Queue::durable("private"), Queue::exclusive("open")] {
        owner.expect_channel_close(405, |owner| owner.declare(&queue));
        assert!(owner.close_text.contains("another value of 'exclusive'"), "{}", owner.close_text);
    }
    for queue in [Queue::durable("private"), Queue::exclusive("private")] {
        other.expect_channel_close(405, |other| other.declare(&queue));
        assert!(other.close_text.contains("another connection"), "{}", other.close_text);
    }
}

#[test]
fn every_closed_channel_is_counted_and_the_log_names_the_cause() {
    const ROUNDS: usize = 50;
    let (broker, site) = Site::start(BrokerOptions::new());
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("jobs")).unwrap();
    for _ in 0..ROUNDS {
        backend.expect_channel_close(404, |backend| backend.publish(&Message::to("missing", "key", "private body")));
        backend.expect_channel_close(406, |backend| backend.declare(&Queue::quorum("jobs")));
    }
    for code in ["404", "406"] {
        let count = broker.rest.metric("ciqadamq_amqp_errors_total", &[code]);
        assert_eq!(count, ROUNDS as f64, "{code}");
    }
    let log = broker.log();
    for cause in ["no exchange 'missing'", "another value of 'x-queue-type' (queue 'jobs')"] {
        let line = log.lines().find(|line| line.contains(cause)).unwrap_or_else(|| panic!("{cause} is not logged"));
        assert!(line.contains("username=\"provisioner\"") && line.contains("suppressed="), "{line}");
    }
    assert!(!log.contains("private body"));

    backend.expect_channel_close(404, |backend| backend.publish(&Message::to("misspelt", "key", "")));
    let is_logged = || broker.log().contains("no exchange 'misspelt'").then_some(());
    ciqadamq_tests::eventually("a repeated error does not hide another", is_logged);
}
