//! `[preset]`: a named set of settings, which lies below the files and the environment.

#[cfg(test)]
mod tests;

use toml_edit::Value;

use super::cluster::ROUTING_PLUGIN;
use super::http_groups::Target;
use super::problem::Place;
use super::read::Reading;
use super::sizing::Sizing;

/// The name of the only preset.
pub const CHAT: &str = "chat";
/// The settings of the preset that do not depend on the site.
pub const CHAT_SETTINGS: &str = include_str!("../../../../configs/chat.toml");
/// The name of the backend's token, and of its HTTP group.
pub const BACKEND: &str = "backend";
/// The scopes of that token.
pub const BACKEND_SCOPES: [&str; 3] = ["publish", "users", "read"];
/// The userids that this token may manage. A topic's second level, such as `all` in `fanout/all`, is a short word.
pub const USERID_PATTERN: &str = ".*[0-9].*|.{20,}";
/// The filters of that HTTP group.
pub const BACKEND_FILTERS: [&str; 5] =
    ["chatsync/+", "$events/offline/+", "$events/delivered/+", "$events/presence/+", "$events/dropped/+"];
/// The topic on which devices write to the backend.
pub const INPUT_TOPIC: &str = "chatsync/{userid}";

/// `[preset]`
#[derive(Debug, Clone, Default)]
pub struct Preset {
    /// `None` leaves every key at its default.
    pub name: Option<&'static str>,
    /// The memory of each node. Bytes.
    pub memory: Option<u64>,
    /// The disk space of each node. Bytes.
    pub disk: Option<u64>,
    /// The target of the HTTP group [`BACKEND`].
    pub backend_url: Option<Target>,
}

impl Preset {
    /// The preset's settings as TOML texts, of which a later one overrides an earlier one.
    pub(super) fn layers(&self, sizing: Option<Sizing>) -> Vec<String> {
        let mut layers = vec![CHAT_SETTINGS.to_owned(), access()];
        layers.extend(sizing.as_ref().map(Sizing::store_layer));
        layers.extend(sizing.zip(self.memory).map(|(sizing, memory)| limits(&sizing, memory)));
        layers.extend(self.backend_url.as_ref().map(http_group));
        layers
    }
}

/// Turns the routing plugin of a cluster off, because its port cannot use TLS. This is no layer, since a site's own
/// `plugins.disable` would replace it.
pub(super) fn disable_routing_plugin(reading: &mut Reading, place: Place) {
    let plugins = &mut reading.config.plugins;
    let is_named = plugins.enable.iter().chain(&plugins.disable).any(|name| name == ROUTING_PLUGIN);
    if reading.config.cluster.enabled && !is_named {
        plugins.disable.push(ROUTING_PLUGIN.into());
        reading.add_place_below("plugins.disable", place);
    }
}

/// A preset needs both sizes, and the other keys need a preset.
pub(super) fn check(reading: &mut Reading) {
    let preset = reading.config.preset.clone();
    // An invalid value has been reported already, and its key looks as if it were not set.
    if reading.problems.iter().any(|problem| problem.key.starts_with("preset.")) {
        return;
    }
    if preset.name.is_some() {
        let sizes = [
            (preset.memory, "needs the memory of each node; set preset.memory (PRESET_MEMORY), such as \"4GB\""),
            (preset.disk, "needs the disk space of each node; set preset.disk (PRESET_DISK), such as \"20GB\""),
        ];
        for (_, text) in sizes.into_iter().filter(|(size, _)| size.is_none()) {
            reading.complain("preset.name", text);
        }
        return;
    }
    let others = [
        ("preset.memory", preset.memory.is_some()),
        ("preset.disk", preset.disk.is_some()),
        ("preset.backend_url", preset.backend_url.is_some()),
    ];
    for (key, _) in others.into_iter().filter(|(_, is_set)| *is_set) {
        reading.complain(key, format!("has no effect without a preset; set preset.name = \"{CHAT}\", or remove it"));
    }
}

fn access() -> String {
    format!(
        "acl.publish_topics = {}\napi.tokens.{BACKEND} = {{ scopes = {}, userid_pattern = {} }}",
        Value::from_iter([INPUT_TOPIC]),
        Value::from_iter(BACKEND_SCOPES),
        Value::from(USERID_PATTERN)
    )
}

fn limits(sizing: &Sizing, memory: u64) -> String {
    let values = [
        ("mqtt.idempotency_keys", sizing.idempotency_keys),
        ("mqtt.max_connections", sizing.connections),
        ("limits.input_messages_per_user", sizing.input_messages),
        ("limits.input_bytes_per_user", sizing.input_bytes),
        ("limits.memory_bytes", memory),
    ];
    values.map(|(key, value)| format!("{key} = {value}\n")).concat()
}

fn http_group(url: &Target) -> String {
    format!(
        "http_groups.{BACKEND} = {{ url = {}, filters = {}, batches = true }}",
        Value::from(url.expose()),
        Value::from_iter(BACKEND_FILTERS)
    )
}
