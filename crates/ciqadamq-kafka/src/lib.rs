//! The plugins `rmqtt-bridge-egress-kafka` and `rmqtt-bridge-ingress-kafka`.
//!
//! They have the names, files and record format of rmqtt's plugins, and deliver at least once and in order. Neither keeps
//! anything durable itself. The egress acknowledges a message to its queue when Kafka has the record, and the ingress stores
//! an offset when the session log has the message.
//!
//! [`egress`], [`ingress`], [`properties`] and [`status`] hold the decisions, and need no Kafka. Only `client` and `plugin`
//! need the feature `rdkafka`.

#[cfg(feature = "rdkafka")]
mod client;
pub mod egress;
pub mod ingress;
#[cfg(feature = "rdkafka")]
mod metrics;
#[cfg(feature = "rdkafka")]
mod plugin;
pub mod properties;
pub mod status;
mod timers;

use std::collections::BTreeSet;

use serde::{Deserialize as _, Deserializer};

#[cfg(feature = "rdkafka")]
pub use self::plugin::register;

/// The name of the plugin that writes to Kafka.
pub const EGRESS: &str = "rmqtt-bridge-egress-kafka";
/// The name of the plugin that reads from Kafka.
pub const INGRESS: &str = "rmqtt-bridge-ingress-kafka";

/// Checks the settings of a plugin as its start does. Those of any other plugin pass.
pub fn check<'de>(plugin: &str, settings: impl Deserializer<'de>) -> Result<(), String> {
    match plugin {
        EGRESS => egress::Settings::deserialize(settings).map_err(|error| error.to_string())?.routes().map(drop),
        INGRESS => ingress::Settings::deserialize(settings).map_err(|error| error.to_string())?.sources().map(drop),
        _ => Ok(()),
    }
}

/// Why librdkafka would refuse the properties of a plugin's bridges. The plugin starts in spite of these, and its messages wait.
///
/// It contacts no server. The result is empty for settings that [`check`] refuses, and without the feature `rdkafka`.
#[cfg_attr(not(feature = "rdkafka"), expect(unused_variables))]
pub fn check_properties<'de>(plugin: &str, settings: impl Deserializer<'de>) -> BTreeSet<String> {
    match plugin {
        #[cfg(feature = "rdkafka")]
        EGRESS => client::trial::of_egress(settings),
        #[cfg(feature = "rdkafka")]
        INGRESS => client::trial::of_ingress(settings),
        _ => BTreeSet::new(),
    }
}

fn check_unique<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    let repeated = names.into_iter().find(|name| !seen.insert(*name));
    repeated.map_or(Ok(()), |name| Err(format!("two enabled bridges have the name `{name}`; rename one")))
}
