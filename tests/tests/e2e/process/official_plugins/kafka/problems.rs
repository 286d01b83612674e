//! What `check-config` and the list of problems say about the bridges.

use ciqadamq_tests::BrokerOptions;

use super::{
    EGRESS, INGRESS, Kafka, config_errors, sample, start, wait_for_count, wait_for_problem, wait_for_problems_to_end,
    write_file,
};
use crate::process::official_plugins::backend;

const TOPIC_AUTHORIZATION_FAILED: u8 = 29;
const PROPERTIES: &str = "[bridges.properties]";

#[test]
fn check_config_names_an_invalid_entry() {
    let kafka = Kafka::start_mock();
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    for (change, key) in
        [(("\"updates\"", "'a/#/b'"), "local.topic_filter"), (("durable = true", "durable = 'ever'"), "durable")]
    {
        write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[change]));
        let errors = config_errors(&broker, EGRESS).unwrap();
        assert!(errors.contains(key), "{errors}");
    }
}

#[test]
fn an_entry_must_say_whether_its_messages_outlast_an_outage() {
    let kafka = Kafka::start_mock();
    let mut broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[("durable = true", "")]));
    let errors = config_errors(&broker, EGRESS).unwrap();
    for part in ["bridge `to_kafka`, entry 1: needs the key `durable`", "with true, ", "with false, "] {
        assert!(errors.contains(part), "{errors}");
    }
    assert!(broker.refused_restart().contains("needs the key `durable`"));
}

#[test]
fn check_config_and_status_name_each_wrong_property_without_its_value() {
    let kafka = Kafka::start_mock();
    for plugin in [EGRESS, INGRESS] {
        let misspelt = format!("{PROPERTIES}\n'sasl.pasword' = 'hunter2'\n'security.protocol' = 'hunter2'");
        let broker = start(BrokerOptions::new(), plugin, &kafka, &[(PROPERTIES, &misspelt)]);
        let errors = config_errors(&broker, plugin).unwrap();
        assert!(errors.contains("`sasl.pasword`") && errors.contains("`security.protocol`"), "{errors}");
        assert!(!errors.contains("hunter2"), "{errors}");
        wait_for_problem(&broker, "`sasl.pasword`");
        let status = String::from_utf8(broker.run(&["--config", "ciqadamq.toml", "status"]).stdout).unwrap();
        assert!(status.contains("`sasl.pasword`") && !status.contains("hunter2"), "{status}");

        let no_file = format!("{PROPERTIES}\n'security.protocol' = 'ssl'\n'ssl.ca.location' = 'missing.pem'");
        write_file(&broker, plugin, &sample(plugin, &kafka, &[(PROPERTIES, &no_file)]));
        assert!(config_errors(&broker, plugin).unwrap().contains("ssl.ca.location"));
        write_file(&broker, plugin, &sample(plugin, &kafka, &[("#\"", "\"")]));
        assert_eq!(config_errors(&broker, plugin), None);
    }
}

#[test]
fn an_outage_is_one_problem_of_each_bridge_until_it_ends() {
    let mut kafka = Kafka::start_mock();
    let second_entry =
        "[[bridges.entries]]\ndurable = true\nlocal.topic_filter = 'idle'\nremote.topic = 'idle'\n[[bridges.entries]]";
    let egress = start(BrokerOptions::new(), EGRESS, &kafka, &[("[[bridges.entries]]", second_entry)]);
    let ingress = start(BrokerOptions::new(), INGRESS, &kafka, &[]);
    kafka.order("down");
    backend(&egress).publish_ok("updates", "waits", 1);
    wait_for_problem(&egress, "The Kafka egress to_kafka cannot reach Kafka.");
    wait_for_problem(&ingress, "The Kafka ingress from_kafka cannot reach Kafka.");
    kafka.order("up");
    wait_for_problems_to_end(&egress);
    wait_for_problems_to_end(&ingress);
}

#[test]
fn a_forbidden_topic_is_a_problem_until_it_is_allowed() {
    let mut kafka = Kafka::start_mock();
    kafka.order(&format!("deny {} {TOPIC_AUTHORIZATION_FAILED}", kafka.topic));
    let bridges = [EGRESS, INGRESS].map(|plugin| start(BrokerOptions::new(), plugin, &kafka, &[]));
    backend(&bridges[0]).publish_ok("updates", "waits", 1);
    for broker in &bridges {
        wait_for_problem(broker, "Topic authorization failed");
    }
    kafka.order(&format!("deny {} 0", kafka.topic));
    bridges.iter().for_each(wait_for_problems_to_end);
    wait_for_count(&bridges[0], "records", 1);
}
