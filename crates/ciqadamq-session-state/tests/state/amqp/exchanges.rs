//! Exchanges and bindings.

use ciqadamq_core::ExchangeKind::{Direct, Fanout, Headers, Topic};
use ciqadamq_core::{
    Address, Binding, Destination, ExchangeName, ExchangeRequest, ExchangeSettings, HeaderValue, QueueError,
    QueueRequest, Routing,
};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{binding, roomy};
use crate::rig::chat::device;
use crate::values::*;

const MQTT: &str = "amq.topic";
const DELETE: QueueRequest = QueueRequest::Delete { if_unused: false, if_empty: false };

fn with_header(binding: Binding, value: u64) -> Binding {
    Binding { arguments: [("kind".into(), HeaderValue::new(&value.into()))].into(), ..binding }
}

fn exists(rig: &Rig, name: &str) -> bool {
    rig.state().exchange(&ExchangeName::new(name)).is_some()
}

#[test]
fn each_kind_of_exchange_routes_also_after_a_restore() {
    let mut rig = roomy();
    for (name, kind) in [("direct", Direct), ("fanout", Fanout), ("topic", Topic), ("headers", Headers)] {
        rig.exchange(name, kind);
    }
    let bindings = [("direct", "a.*"), ("fanout", "x"), ("topic", "*"), ("topic", "a.#"), ("amq.direct", "b")];
    rig.queue("q", &[], &bindings);
    rig.ask("q", QueueRequest::bind(with_header(binding("headers", ""), 1))).unwrap();
    for mut rig in [rig.restored(), rig] {
        for (exchange, key, count) in [
            ("direct", "a.*", 1),
            ("direct", "a.b", 0),
            ("fanout", "any", 1),
            ("topic", "a", 1),
            ("topic", "$SYS", 1),
            ("topic", "b.a", 0),
            ("topic", "", 0),
            ("amq.direct", "b", 1),
            ("headers", "", 0),
            ("missing", "a", 0),
        ] {
            assert_eq!(rig.send(exchange, key, "m"), Ok(count), "{exchange} {key}");
        }
        for (value, count) in [(1, 1), (2, 0)] {
            let headers = with_header(binding("", ""), value).arguments;
            let address = Address { headers, ..Address::new(ExchangeName::new("headers"), "") };
            assert_eq!(rig.send_routed(Routing { address, may_enter_mqtt: false, body_bytes: 1 }, "m"), Ok(count));
        }
        assert!(rig.state().is_routing_header("kind") && !rig.state().is_routing_header("other"));
        assert_eq!(rig.ready("q"), 6);
    }
}

#[test]
fn a_cycle_ends_and_a_queue_gets_one_copy() {
    let mut rig = roomy();
    for name in ["a", "b", "c"] {
        rig.exchange(name, Fanout);
    }
    for (source, destination) in [("a", "a"), ("a", "b"), ("b", "c"), ("c", "a"), ("c", MQTT), (MQTT, "b")] {
        rig.link(source, destination, "#");
    }
    rig.queue("q", &[], &[("a", "1"), ("a", "2"), ("b", ""), ("c", ""), (MQTT, "#")]);
    assert_eq!(rig.send("a", "k", "from AMQP"), Ok(1));
    assert_eq!(rig.publish(message("k", Q0, "from MQTT")), Ok(Reply::Published(1)));
    assert_eq!(rig.drain("q"), ["from AMQP", "from MQTT"]);
}

#[test]
fn only_a_checked_message_enters_the_mqtt_exchange_and_a_relayed_one_is_marked() {
    let mut rig = roomy();
    rig.exchange("before", Fanout);
    rig.exchange("after", Fanout);
    rig.link("before", MQTT, "");
    rig.link(MQTT, "after", "chat.#");
    rig.queue("own", &[], &[("before", "")]);
    rig.queue("bound", &[], &[(MQTT, "chat.#")]);
    rig.queue("relayed", &[], &[("after", "")]);
    let address = Address::new(ExchangeName::new("before"), "chat.u1");
    assert!(rig.state().leads_to_mqtt(&address));
    assert!(!rig.state().leads_to_mqtt(&Address::new(ExchangeName::new("after"), "chat.u1")));
    assert_eq!(rig.send_routed(Routing { address, may_enter_mqtt: false, body_bytes: 1 }, "unchecked"), Ok(1));
    assert_eq!(rig.send("before", "chat.u1", "checked"), Ok(3));
    assert_eq!(rig.publish(message("chat/u1", Q1, "device")), Ok(Reply::Published(2)));
    for mut rig in [rig.restored(), rig] {
        for (queue, is_relayed) in [("own", false), ("bound", false), ("relayed", true)] {
            for _ in 0..2 {
                assert_eq!(rig.get(queue).unwrap().1.provenance().is_relayed, is_relayed, "{queue}");
            }
        }
    }
}

#[test]
fn events_follow_a_binding_between_exchanges() {
    let mut rig = roomy();
    rig.exchange("events", Topic);
    rig.link(MQTT, "events", "$events.presence.ann");
    rig.queue("presence", &[], &[("events", "#")]);
    rig.connect(device("phone", "ann"), 1);
    assert!(rig.get("presence").unwrap().1.provenance().is_relayed);
}

#[test]
fn an_alternate_exchange_gets_what_no_binding_matches() {
    let mut rig = roomy();
    let mut settings = ExchangeSettings::new(Direct);
    settings.alternate = Some(ExchangeName::new("amq.fanout"));
    rig.change_exchange("orders", ExchangeRequest::Declare(settings)).unwrap();
    rig.queue("known", &[], &[("orders", "new")]);
    rig.queue("rest", &[], &[("amq.fanout", "")]);
    for key in ["new", "odd"] {
        rig.send("orders", key, key).unwrap();
    }
    assert_eq!([rig.drain("known"), rig.drain("rest")], [["new"], ["odd"]]);
}

#[test]
fn bindings_that_differ_only_in_their_arguments_are_removed_separately() {
    let mut rig = roomy();
    rig.queue("q", &[], &[(MQTT, "k")]);
    let bindings = [binding(MQTT, "k"), with_header(binding(MQTT, "k"), 1), with_header(binding(MQTT, "k"), 2)];
    for binding in &bindings {
        rig.ask("q", QueueRequest::bind(binding.clone())).unwrap();
    }
    assert_eq!(rig.state().bindings_to(&Destination::Queue("q".into())), bindings);
    for (binding, left) in bindings.into_iter().zip([1, 1, 0]) {
        rig.ask("q", QueueRequest::unbind(binding)).unwrap();
        assert_eq!(rig.publish(message("k", Q1, "m")), Ok(Reply::Published(left)));
    }
}

#[test]
fn a_deletion_removes_bindings_and_the_auto_delete_exchanges_before_them() {
    let mut rig = roomy();
    let mut settings = ExchangeSettings::new(Fanout);
    settings.is_auto_delete = true;
    for name in ["first", "second", "never bound"] {
        rig.change_exchange(name, ExchangeRequest::Declare(settings.clone())).unwrap();
    }
    rig.exchange("lasting", Fanout);
    rig.link("lasting", "first", "");
    rig.link("first", "second", "");
    rig.queue("q", &[], &[("second", ""), ("lasting", "")]);
    let if_unused = ExchangeRequest::Delete { if_unused: true };
    assert_eq!(rig.change_exchange("lasting", if_unused.clone()), Err(QueueError::ExchangeInUse));
    rig.ask("q", DELETE).unwrap();
    assert_eq!(
        ["first", "second", "never bound", "lasting"].map(|name| exists(&rig, name)),
        [false, false, true, true]
    );
    assert_eq!(rig.change_exchange("lasting", if_unused), Ok(()));
    assert!(!exists(&rig, "lasting"));
}

#[test]
fn a_refused_change_names_its_cause() {
    let mut rig = roomy();
    rig.exchange("x", Direct);
    rig.queue("q", &[], &[]);
    let declare = |kind| ExchangeRequest::Declare(ExchangeSettings::new(kind));
    let missing = Err(QueueError::NoExchange("missing".into()));
    assert_eq!(rig.change_exchange("x", declare(Topic)), Err(QueueError::ExchangeDiffers("type")));
    assert_eq!(rig.change_exchange("x", ExchangeRequest::Bind(binding("missing", ""))), missing);
    assert_eq!(rig.change_exchange("missing", ExchangeRequest::Bind(binding("x", ""))), missing);
    assert_eq!(rig.ask("q", QueueRequest::bind(binding("missing", ""))).map(drop), missing);
    for (name, request) in [
        ("amq.mine", declare(Topic)),
        ("amq.direct", ExchangeRequest::Delete { if_unused: false }),
        ("", ExchangeRequest::Bind(binding("x", ""))),
    ] {
        assert!(matches!(rig.change_exchange(name, request), Err(QueueError::Denied(_))), "{name}");
    }
}

#[test]
fn exchanges_links_and_header_bindings_stop_at_their_limits() {
    let mut rig = roomy();
    rig.checks_entries = false;
    let mut fill = |request: &dyn Fn(u64) -> (String, ExchangeRequest)| {
        (0..20_000).find(|number| {
            let (name, request) = request(*number);
            rig.change_exchange(&name, request) == Err(QueueError::TooMany)
        })
    };
    let declare = |number: u64| (number.to_string(), ExchangeRequest::Declare(ExchangeSettings::new(Fanout)));
    assert_eq!(fill(&declare), Some(10_000));
    let chain = |number: u64| ((number + 1).to_string(), ExchangeRequest::Bind(binding(&number.to_string(), "")));
    assert_eq!(fill(&chain), Some(4096));
    rig.queue("q", &[], &[("4096", "")]);
    let bind = |number: &u64| QueueRequest::bind(with_header(binding("amq.match", ""), *number));
    assert_eq!((0..20_000).find(|number| rig.ask("q", bind(number)) == Err(QueueError::TooMany)), Some(4096));
    assert_eq!(rig.send("0", "", "through the longest chain"), Ok(1));
    rig.check();
}

#[test]
fn version_3_cannot_encode_exchanges_or_their_bindings() {
    let request = ExchangeRequest::Delete { if_unused: false };
    let exchange = ExchangeCommand { session: None, name: ExchangeName::new("x"), request };
    let queue =
        |source| QueueCommand { session: None, name: "q".into(), request: QueueRequest::bind(binding(source, "")) };
    assert_eq!(Operation::Exchange(Box::new(exchange)).version(), 4);
    assert_eq!(["x", MQTT].map(|source| Operation::Queue(Box::new(queue(source))).version()), [4, 3]);
}
