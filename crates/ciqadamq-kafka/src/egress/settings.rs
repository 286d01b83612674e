//! The file `rmqtt-bridge-egress-kafka.toml`. The configuration crate reports its unknown keys.

use std::num::NonZeroU64;

use ciqadamq_broker::QueueLimits;
use ciqadamq_core::is_valid_filter;
use serde::{Deserialize, Serialize};

use super::record::{KeyTemplate, LOCAL_TOPIC, is_topic_name};
use crate::check_unique;
use crate::properties::{Effective, Properties};

const DURABLE_IS_REQUIRED: &str = "needs the key `durable`, as every entry does; with true, its messages wait for as long \
    as Kafka is down, and a full store refuses publishers; with false, they are lost after mqtt.message_expiry_secs";

const FILTER_IS_REPEATED: &str = "local.topic_filter is that of an earlier entry, so an edit could give one entry the \
    waiting messages of the other; move this entry to a bridge with another name, which takes over its queue";

/// The whole file.
#[derive(Deserialize, Serialize)]
pub struct Settings {
    #[serde(default)]
    bridges: Vec<Bridge>,
}

#[derive(Clone, Deserialize, Serialize)]
struct Bridge {
    #[serde(default)]
    enable: bool,
    #[serde(default)]
    name: String,
    servers: String,
    client_id_prefix: Option<String>,
    #[serde(default, skip_serializing)]
    properties: Properties,
    #[serde(default)]
    entries: Vec<Entry>,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Entry {
    /// Required, because each value has its price while Kafka is down.
    durable: Option<bool>,
    /// 0 means no limit.
    max_messages: u64,
    local: Local,
    remote: Remote,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Local {
    topic_filter: String,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Remote {
    topic: String,
    key: Option<String>,
    partition: Option<i32>,
    skip_levels: usize,
    forward_properties: bool,
}

/// One entry of an enabled bridge.
pub struct EgressRoute {
    bridge: Bridge,
    /// The entry's place in its bridge, from 0.
    pub index: usize,
    /// With the filter, it identifies the entry's queue. It survives changes to the other keys, and to other filters.
    pub queue_name: String,
    /// The Topic Filter.
    pub filter: String,
    /// The limits of its queue.
    pub limits: QueueLimits,
    /// `None` lets the key or the producer choose.
    pub partition: Option<i32>,
    pub(super) topic: String,
    pub(super) key: Option<KeyTemplate>,
    pub(super) skip_levels: usize,
    pub(super) forwards_properties: bool,
}

impl Settings {
    /// The entries of the enabled bridges, or what is wrong with one.
    pub fn routes(&self) -> Result<Vec<EgressRoute>, String> {
        let enabled = || self.bridges.iter().filter(|bridge| bridge.enable);
        check_unique(enabled().map(|bridge| &*bridge.name))?;
        let entries = enabled().flat_map(|bridge| (0..bridge.entries.len()).map(move |index| (bridge, index)));
        let route = |(bridge, index): (&Bridge, usize)| {
            EgressRoute::new(bridge, index)
                .map_err(|problem| format!("bridge `{}`, entry {}: {problem}", bridge.name, index + 1))
        };
        entries.map(route).collect()
    }
}

impl EgressRoute {
    fn new(bridge: &Bridge, index: usize) -> Result<Self, String> {
        let Entry { durable, max_messages, local: Local { topic_filter: filter }, remote } = &bridge.entries[index];
        bridge.properties.of_producer(&bridge.servers, None).check_servers()?;
        if is_valid_filter(filter).is_err() {
            return Err("local.topic_filter must be a Topic Filter".into());
        }
        let topic = remote.topic.replace('/', "-");
        if !is_topic_name(&topic.replace(LOCAL_TOPIC, "a")) {
            return Err(format!("remote.topic must have 1 to 249 letters, digits, `.`, `_` or `-`, or {LOCAL_TOPIC}"));
        }
        let is_durable = durable.ok_or(DURABLE_IS_REQUIRED)?;
        if bridge.entries[..index].iter().any(|entry| entry.local.topic_filter == *filter) {
            return Err(FILTER_IS_REPEATED.into());
        }
        Ok(Self {
            bridge: bridge.clone(),
            index,
            queue_name: bridge.name.replace('%', "%25").replace('/', "%2F").replace('+', "%2B"),
            filter: filter.clone(),
            limits: QueueLimits { is_durable, messages_max: NonZeroU64::new(*max_messages) },
            partition: remote.partition.filter(|partition| *partition >= 0),
            topic,
            key: remote.key.as_deref().map(KeyTemplate::parse).transpose()?,
            skip_levels: remote.skip_levels,
            forwards_properties: remote.forward_properties,
        })
    }

    /// The name of its bridge.
    pub fn bridge(&self) -> &str {
        &self.bridge.name
    }

    /// Whether all its records go to one Kafka topic.
    pub fn has_one_topic(&self) -> bool {
        let is_wildcard = |level: &str| level == "+" || level == "#";
        let varies = self.filter.ends_with('#') || self.filter.split('/').skip(self.skip_levels).any(is_wildcard);
        !(varies && self.topic.contains(LOCAL_TOPIC))
    }

    /// Whether its records have keys.
    pub fn has_keys(&self) -> bool {
        self.key.is_some()
    }

    /// The producer's `client.id` on a node. `None` leaves librdkafka's.
    pub fn client_id(&self, node: u64) -> Option<String> {
        let Bridge { client_id_prefix, name, .. } = &self.bridge;
        client_id_prefix.as_ref().map(|prefix| format!("{prefix}:{name}:egress:{node}:{}:0", self.index))
    }

    /// The producer's properties on a node.
    pub fn properties(&self, node: u64) -> Effective {
        self.bridge.properties.of_producer(&self.bridge.servers, self.client_id(node).as_deref())
    }
}
