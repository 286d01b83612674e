//! What `check-config` and the list of problems say about the bridges.

use ciqadamq_tests::BrokerOptions;

use super::{EGRESS, INGRESS, Kafka, config_errors, sample, start, write_file};

const PROPERTIES: &str = "[bridges.properties]";

#[test]
fn check_config_names_an_invalid_entry() {
    let kafka = Kafka::start_mock();
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    for (change, key) in [(("\"updates\"", "'a/#/b'"), "local.topic_filter"), (("durable = true", "durable = 'ever'"), "durable")] {
        write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[change]));
        let errors = config_errors(&broker, EGRESS).unwrap();
        assert!(errors.contains(key), "{errors}");
    }
}

#[test]
fn check_config_names_each_wrong_property_without_its_value() {
    let kafka = Kafka::start_mock();
    for plugin in [EGRESS, INGRESS] {
        let misspelt = format!("{PROPERTIES}\n'sasl.pasword' = 'hunter2'\n'security.protocol' = 'hunter2'");
        let broker = start(BrokerOptions::new(), plugin, &kafka, &[(PROPERTIES, &misspelt)]);
        let errors = config_errors(&broker, plugin).unwrap();
        assert!(errors.contains("`sasl.pasword`") && errors.contains("`security.protocol`"), "{errors}");
        assert!(!errors.contains("hunter2"), "{errors}");

        let no_file = format!("{PROPERTIES}\n'security.protocol' = 'ssl'\n'ssl.ca.location' = 'missing.pem'");
        write_file(&broker, plugin, &sample(plugin, &kafka, &[(PROPERTIES, &no_file)]));
        assert!(config_errors(&broker, plugin).unwrap().contains("ssl.ca.location"));
        write_file(&broker, plugin, &sample(plugin, &kafka, &[("#\"", "\"")]));
        assert_eq!(config_errors(&broker, plugin), None);
    }
}
