//! Tries a bridge's properties on a client that has no server, and so opens no connection.

use std::collections::BTreeSet;

use rdkafka::ClientConfig;
use rdkafka::config::FromClientConfig;
use rdkafka::consumer::BaseConsumer;
use rdkafka::producer::BaseProducer;
use serde::{Deserialize as _, Deserializer};

use super::describe;
use crate::properties::{Effective, SERVERS};
use crate::{egress, ingress};

/// Any node's id will do, because it only goes into `client.id`.
const NODE: u64 = 0;

pub(crate) fn of_egress<'de>(settings: impl Deserializer<'de>) -> BTreeSet<String> {
    let routes = egress::Settings::deserialize(settings).ok().and_then(|settings| settings.routes().ok());
    let of_route = |route: &egress::EgressRoute| of_bridge::<BaseProducer>(route.bridge(), &route.properties(NODE));
    routes.iter().flatten().flat_map(of_route).collect()
}

pub(crate) fn of_ingress<'de>(settings: impl Deserializer<'de>) -> BTreeSet<String> {
    let sources = ingress::Settings::deserialize(settings).ok().and_then(|settings| settings.sources().ok());
    let of_source = |source: &ingress::Source| of_bridge::<BaseConsumer>(source.bridge(), &source.properties(NODE));
    sources.iter().flatten().flat_map(of_source).collect()
}

fn of_bridge<T: FromClientConfig>(bridge: &str, properties: &Effective) -> Vec<String> {
    problems::<T>(properties).iter().map(|problem| format!("bridge `{bridge}`: {problem}")).collect()
}

/// Why librdkafka would create no client of this kind.
pub(super) fn problems<T: FromClientConfig>(properties: &Effective) -> Vec<String> {
    // librdkafka stops at the first invalid property, so each gets a trial of its own.
    let try_alone = |(name, value)| ClientConfig::new().set(name, value).create_native_config().err();
    let invalid: Vec<_> = properties.iter().filter_map(try_alone).map(describe).collect();
    if !invalid.is_empty() {
        return invalid;
    }
    // Only a client checks the combination of the properties, and reads the certificates.
    let mut config = ClientConfig::new();
    for (name, value) in properties.iter().filter(|(name, _)| !SERVERS.contains(name) && *name != "group.id") {
        config.set(name, value);
    }
    Vec::from_iter(config.create::<T>().err().map(describe))
}
