//! Checks the exchanges and dead letters of 2.3.0. `examples/fixtures/exchanges.rs` writes them.

use std::net::SocketAddr;

use ciqadamq_tests::Broker;
use ciqadamq_tests::amqp::{Client, Confirm, Login, Message, TOPIC, Table, Value, table};
use ciqadamq_tests::fixtures::{account, amqp_exchanges, amqp_job, amqp_work_queue};

use super::data;

pub(super) fn check(broker: &Broker, amqp: SocketAddr) {
    let backend = &mut Login::from(&account("root")).connect(amqp).unwrap();
    for exchange in amqp_exchanges() {
        backend.declare_exchange(&exchange.name, "", true).unwrap();
        // Other settings than the stored ones would close the channel.
        backend.create_exchange(&exchange).unwrap();
    }
    backend.expect_channel_close(404, |backend| backend.declare_exchange("deleted", "", true));
    check_bindings(broker, backend);
    check_dead_letters(backend);
}

fn check_bindings(broker: &Broker, backend: &mut Client) {
    let mut device = data::backend(broker);
    device.publish_ok("sensors/2/other", "unbound", 1);
    device.publish_ok("sensors/2/level", "new", 1);
    assert_eq!(backend.drain("relayed"), ["stored", "new"]);

    device.subscribe(&["unlinked", "linked"]);
    for (exchange, key) in [("jobs", "unlinked"), ("temporary", "any"), ("outbound", "linked")] {
        backend.publish(&Message::to(exchange, key, exchange)).unwrap();
    }
    assert_eq!(device.until("linked", "outbound"), []);
    assert_eq!(backend.drain("unrouted"), ["jobs", "temporary"]);

    backend.unbind_with(TOPIC, "tagged", "tagged.#", &Table::new()).unwrap();
    assert_eq!(backend.publish(&Message::new("tagged.1", "x")), Ok(Confirm::Routed));
    backend.unbind_with(TOPIC, "tagged", "tagged.#", &table([("tag", 1.into())])).unwrap();
    assert_eq!(backend.publish(&Message::new("tagged.1", "x")), Ok(Confirm::Returned));
}

fn check_dead_letters(backend: &mut Client) {
    assert_eq!(backend.declare(&amqp_work_queue()).unwrap().messages, 1);
    assert_eq!(backend.publish(&amqp_job("new")), Ok(Confirm::Routed));
    for body in ["waiting", "new"] {
        let job = backend.get("work", false).unwrap().unwrap();
        assert_eq!(job.message, amqp_job(body));
        backend.reject(job.tag, false);
    }
    for body in ["rejected", "waiting", "new"] {
        let letter = backend.get("dead", true).unwrap().unwrap().message;
        assert_eq!((&*letter.exchange, &*letter.key, &*letter.text()), ("failed", "given-up", body));
        let headers = &letter.properties.headers;
        assert_eq!(headers["kind"], "job".into());
        let Value::Array(deaths) = &headers["x-death"] else { panic!("{headers:?}") };
        let [Value::Table(death)] = &deaths[..] else { panic!("{deaths:?}") };
        let expected = table([
            ("queue", "work".into()),
            ("reason", "rejected".into()),
            ("count", 1.into()),
            ("exchange", "jobs".into()),
            ("routing-keys", Value::Array(vec!["work".into()])),
            ("time", death["time"].clone()),
        ]);
        assert_eq!(*death, expected, "{body}");
    }
    assert_eq!(backend.get("dead", true), Ok(None));
}
