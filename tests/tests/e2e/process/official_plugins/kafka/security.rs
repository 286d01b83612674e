//! TLS and SCRAM, through a proxy in front of the mock. No password or payload is logged.

use ciqadamq_tests::kafka::{Record, python};
use ciqadamq_tests::{Broker, BrokerOptions, Version};
use tempfile::NamedTempFile;

use super::{EGRESS, INGRESS, Kafka, wait_for_log, wait_for_problem};
use crate::process::official_plugins::server::Server;

const PASSWORD: &str = "hunter2";
const PAYLOAD: &str = "confidential";

struct Site {
    broker: Broker,
    kafka: Kafka,
    _proxy: Server,
    _certificate: NamedTempFile,
}

/// The broker logs all that it can about Kafka.
fn start(plugin: &str, further_changes: &[(&str, &str)]) -> Site {
    let (kafka, certificate) = (Kafka::start_mock(), NamedTempFile::new().unwrap());
    let path = certificate.path().to_str().unwrap();
    let proxy = Server::start_and_read_address(python("kafka_proxy.py").args([&kafka.addr, PASSWORD, path]));
    let addr = proxy.addr.to_string();
    let mut changes = vec![(&*kafka.addr, &*addr), ("#\"", "\""), ("probe", path), ("change-me", PASSWORD)];
    changes.extend_from_slice(further_changes);
    let options = BrokerOptions::new().set("log", "info,ciqadamq_kafka=trace,rdkafka=trace,librdkafka=trace");
    Site { broker: super::start(options, plugin, &kafka, &changes), kafka, _proxy: proxy, _certificate: certificate }
}

#[track_caller]
fn assert_no_secret_is_logged(broker: &Broker) {
    let log = broker.log();
    for secret in [PASSWORD, PAYLOAD, &format!("{:?}", PAYLOAD.as_bytes())] {
        assert!(!log.contains(secret), "`{secret}` is in the log: {log}");
    }
}

#[test]
fn the_egress_logs_in() {
    let Site { broker, kafka, .. } = &start(EGRESS, &[]);
    broker.client(&broker.user("ua"), Version::V5, "phone").publish_ok("updates", PAYLOAD, 1);
    assert_eq!(kafka.read(1)[0].value, PAYLOAD);
    assert_no_secret_is_logged(broker);
}

#[test]
fn the_ingress_logs_in() {
    let Site { broker, kafka, .. } = &start(INGRESS, &[("SHA-512", "SHA-256")]);
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    phone.subscribe(&["fanout/#"]);
    kafka.wait_for_offsets(4, 0);
    kafka.write([Record::new(0, "sport", PAYLOAD)]);
    phone.expect("fanout/sport", PAYLOAD);
    assert_no_secret_is_logged(broker);
}

#[test]
fn a_wrong_password_or_authority_is_listed_as_such() {
    let wrong = [
        ((PASSWORD, "hunter2-wrong"), "cannot log in"),
        (("\"ssl.ca.location", "#\"ssl.ca.location"), "TLS handshake"),
    ];
    for (site, text) in wrong.map(|(change, text)| (start(EGRESS, &[change]), text)) {
        assert!(!wait_for_problem(&site.broker, text).contains(PASSWORD));
    }
}

#[test]
fn a_wrong_setting_is_logged_without_its_value_and_the_messages_wait() {
    for (change, reason) in [
        ((PASSWORD, "hunter2-wrong"), "SASL authentication error"),
        (("\"ssl.ca.location", "#\"ssl.ca.location"), "certificate verify failed"),
        (("sasl.password", "sasl.pasword"), "unknown or invalid Kafka property `sasl.pasword`"),
    ] {
        let Site { broker, kafka, .. } = &mut start(EGRESS, &[change]);
        broker.client(&broker.user("ua"), Version::V5, "phone").publish_ok("updates", PAYLOAD, 1);
        wait_for_log(broker, reason);
        assert_no_secret_is_logged(broker);
        std::fs::write(broker.dir().join(format!("plugins/{EGRESS}.toml")), super::sample(EGRESS, kafka, &[])).unwrap();
        broker.restart();
        assert_eq!(kafka.read(1)[0].value, PAYLOAD);
    }
}
