//! The Kafka bridges with their sample files. The server is librdkafka's mock cluster, behind a proxy for TLS and SCRAM.

use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually, programs};
use tempfile::NamedTempFile;

use super::server::{Server, output};
use super::start_sample;

const EGRESS: &str = "rmqtt-bridge-egress-kafka";
const PASSWORD: &str = "hunter2";
const PAYLOAD: &str = "confidential";

struct Kafka {
    mock: Server,
    proxy: Server,
    certificate: NamedTempFile,
}

/// Starts a server that has `topic` with four partitions, and a broker that is bridged to it and logs all that it can.
fn start(plugin: &str, topic: &str, further_changes: &[(&str, &str)]) -> (Kafka, Broker) {
    let serve = |script: &str, args: &[&str]| {
        Server::start_and_read_address(programs::kafka_python().arg(programs::script(script)).args(args))
    };
    let certificate = NamedTempFile::new().unwrap();
    let mock = serve("kafka_mock.py", &[topic]);
    let proxy = serve("kafka_proxy.py", &[&mock.addr.to_string(), PASSWORD, certificate.path().to_str().unwrap()]);
    let kafka = Kafka { mock, proxy, certificate };
    let addr = kafka.proxy.addr.to_string();
    let mut changes = vec![
        ("enable = false", "enable = true"),
        ("127.0.0.1:9092", addr.as_str()),
        ("#\"", "\""),
        ("probe", kafka.certificate.path().to_str().unwrap()),
        ("change-me", PASSWORD),
    ];
    changes.extend_from_slice(further_changes);
    let broker = start_sample(BrokerOptions::new().set("log", "info,rmqtt=trace"), plugin, &changes);
    (kafka, broker)
}

fn wait_for_log(broker: &Broker, text: &str) {
    eventually(text, || broker.log().contains(text).then_some(()));
}

#[track_caller]
fn assert_no_secret_is_logged(broker: &Broker) {
    let log = broker.log();
    for secret in [PASSWORD, PAYLOAD, &format!("{:?}", PAYLOAD.as_bytes())] {
        assert!(!log.contains(secret), "`{secret}` is in the log: {log}");
    }
}

fn client(kafka: &Kafka, args: &[&str]) -> String {
    output(
        programs::kafka_python().arg(programs::script("kafka_client.py")).arg(kafka.mock.addr.to_string()).args(args),
    )
}

#[test]
#[ignore = "needs a build with the feature bridge-kafka"]
fn egress_writes_records_and_logs_no_password() {
    let (kafka, broker) = start(EGRESS, "ciqadamq-updates", &[]);
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    phone.publish_ok("updates", PAYLOAD, 1);
    assert_eq!(client(&kafka, &["ciqadamq-updates"]).trim(), format!("{PAYLOAD} from phone"));
    assert!(broker.log().contains("message.timeout.ms="));
    assert_no_secret_is_logged(&broker);
}

#[test]
#[ignore = "needs a build with the feature bridge-kafka"]
fn ingress_delivers_the_records_of_all_partitions() {
    // The first record may be written before the bridge has joined its group.
    let changes = [("\"latest\"", "'earliest'"), ("SHA-512", "SHA-256")];
    let (kafka, broker) = start("rmqtt-bridge-ingress-kafka", "news", &changes);
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    phone.subscribe(&["fanout/#"]);
    for partition in ["0", "1", "2", "3"] {
        let payload = format!("{PAYLOAD} {partition}");
        client(&kafka, &["news", partition, "sport", &payload]);
        assert_eq!(phone.expect("fanout/sport", payload.as_str()).qos, 1);
    }
    assert_no_secret_is_logged(&broker);
}

#[test]
#[ignore = "needs a build with the feature bridge-kafka"]
fn a_failed_delivery_is_logged_with_its_reason_and_without_its_record() {
    let wrong_password = ((PASSWORD, "hunter2-wrong"), "SASL authentication error");
    let unknown_authority = (("\"ssl.ca.location", "#\"ssl.ca.location"), "certificate verify failed");
    for (change, reason) in [wrong_password, unknown_authority] {
        let (_kafka, broker) = start(EGRESS, "ciqadamq-updates", &[change, ("\"5000\"", "'500'")]);
        wait_for_log(&broker, reason);
        broker.client(&broker.user("ua"), Version::V5, "phone").publish_ok("updates", PAYLOAD, 1);
        wait_for_log(&broker, "to_kafka delivery error: Message production error: MessageTimedOut");
        assert_no_secret_is_logged(&broker);
    }
}

#[test]
#[ignore = "needs a build with the feature bridge-kafka"]
fn a_misspelt_property_is_logged_without_its_value() {
    let (_kafka, broker) = start(EGRESS, "ciqadamq-updates", &[("sasl.password", "sasl.pasword")]);
    wait_for_log(&broker, "unknown or invalid Kafka property `sasl.pasword`");
    assert_no_secret_is_logged(&broker);
}
