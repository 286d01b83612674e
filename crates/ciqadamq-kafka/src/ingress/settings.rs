//! The file `rmqtt-bridge-ingress-kafka.toml`. The configuration crate reports its unknown keys.

use std::ops::RangeInclusive;
use std::time::Duration;

use ciqadamq_core::{Pattern, topic_name_fault};
use rmqtt::types::QoS;
use rmqtt::utils::to_duration;
use serde::{Deserialize, Serialize};

use super::Start;
use super::message::KAFKA_KEY;
use crate::check_unique;
use crate::properties::{Effective, Properties};

const DEFAULT_EXPIRY: Duration = Duration::from_secs(300);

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
    expiry_interval: Option<String>,
    #[serde(default, skip_serializing)]
    properties: Properties,
    #[serde(default)]
    entries: Vec<Entry>,
}

#[derive(Clone, Deserialize, Serialize)]
struct Entry {
    remote: Remote,
    #[serde(default)]
    local: Local,
}

#[derive(Clone, Deserialize, Serialize)]
struct Remote {
    topic: String,
    group_id: String,
    start_partition: Option<i32>,
    stop_partition: Option<i32>,
    offset: Option<String>,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Local {
    topic: String,
    qos: Option<u8>,
    retain: Option<bool>,
}

/// One consumer: the entries of an enabled bridge that have the same topic and group.
///
/// As separate members of the group, each would be given partitions that only another one reads.
pub struct Source {
    bridge: Bridge,
    /// The place of its first entry in the bridge, from 0.
    pub index: usize,
    /// The Kafka topic.
    pub topic: String,
    group_id: String,
    targets: Vec<Target>,
}

/// What one entry does with its partitions.
pub struct Target {
    partitions: RangeInclusive<i32>,
    /// `None` leaves it to `auto.offset.reset`.
    pub start: Option<Start>,
    pub(super) topic: String,
    pub(super) qos: Option<QoS>,
    pub(super) retain: Option<bool>,
}

impl Settings {
    /// The consumers of the enabled bridges, or what is wrong with an entry.
    pub fn sources(&self) -> Result<Vec<Source>, String> {
        let enabled = || self.bridges.iter().filter(|bridge| bridge.enable);
        check_unique(enabled().map(|bridge| &*bridge.name))?;
        let mut sources: Vec<Source> = Vec::new();
        for bridge in enabled() {
            for (index, entry) in bridge.entries.iter().enumerate() {
                let in_entry = |problem| format!("bridge `{}`, entry {}: {problem}", bridge.name, index + 1);
                let target = Target::new(entry).map_err(in_entry)?;
                let Remote { topic, group_id, .. } = entry.remote.clone();
                bridge.properties.of_consumer(&bridge.servers, None, &group_id).check_servers().map_err(in_entry)?;
                let is_same = |source: &&mut Source| {
                    source.bridge.name == bridge.name && source.topic == topic && source.group_id == group_id
                };
                match sources.iter_mut().find(is_same) {
                    Some(source) => source.targets.push(target),
                    None => {
                        sources.push(Source { bridge: bridge.clone(), index, topic, group_id, targets: vec![target] })
                    }
                }
            }
        }
        Ok(sources)
    }
}

impl Source {
    /// The name of its bridge.
    pub fn bridge(&self) -> &str {
        &self.bridge.name
    }

    /// One line that names what it reads, from which servers, and in which group. With another one, it counts as new.
    pub fn identity(&self) -> String {
        let ranges =
            self.targets.iter().map(|target| format!(" {}-{}", target.partitions.start(), target.partitions.end()));
        let names = [&self.bridge.servers, &self.group_id, &self.topic].map(|name| name.escape_default().to_string());
        names.join(" ") + &String::from_iter(ranges)
    }

    /// librdkafka takes a topic that starts with `^` for a regular expression.
    pub fn topic_pattern(&self) -> Option<Pattern> {
        self.topic.starts_with('^').then(|| Pattern::new(&self.topic).ok()).flatten()
    }

    /// The first entry that reads a partition.
    pub fn target(&self, partition: i32) -> Option<&Target> {
        self.targets.iter().find(|target| target.partitions.contains(&partition))
    }

    /// How long its messages are kept as Retained Messages, and by rmqtt-message-storage.
    pub fn stored_expiry(&self) -> Duration {
        self.bridge.expiry_interval.as_deref().map_or(DEFAULT_EXPIRY, to_duration)
    }

    /// The consumer's `client.id` on a node. `None` leaves librdkafka's.
    pub fn client_id(&self, node: u64) -> Option<String> {
        let Bridge { client_id_prefix, name, .. } = &self.bridge;
        client_id_prefix.as_ref().map(|prefix| format!("{prefix}:{name}:ingress:{node}:{}", self.index))
    }

    /// The consumer's properties on a node.
    pub fn properties(&self, node: u64) -> Effective {
        self.bridge.properties.of_consumer(&self.bridge.servers, self.client_id(node).as_deref(), &self.group_id)
    }
}

impl Target {
    fn new(Entry { remote, local }: &Entry) -> Result<Self, &'static str> {
        if [&remote.topic, &remote.group_id].iter().any(|name| name.is_empty() || name.contains('\0')) {
            return Err("remote.topic and remote.group_id must be names");
        }
        if topic_name_fault(&local.topic.replace(KAFKA_KEY, "a")).is_some() {
            return Err("local.topic must be a Topic Name, without + or #");
        }
        let number = |partition: Option<i32>| partition.filter(|partition| *partition >= 0);
        let partitions = match (number(remote.start_partition), number(remote.stop_partition)) {
            (None, stop) => 0..=stop.unwrap_or(i32::MAX),
            (Some(start), stop) => start..=stop.unwrap_or(start),
        };
        if partitions.is_empty() {
            return Err("remote.stop_partition must not be below remote.start_partition");
        }
        Ok(Self {
            partitions,
            start: remote.offset.as_deref().map(Start::parse).transpose()?.flatten(),
            topic: local.topic.clone(),
            qos: local.qos.map(QoS::try_from).transpose().map_err(|_| "local.qos must be 0, 1 or 2")?,
            retain: local.retain,
        })
    }
}
