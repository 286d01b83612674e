//! The Topic Aliases that the client has set (§3.3.2.3.4).

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use crate::{ByteString, Config, Publish, Violation, code};

/// The aliased Topic Names may total `max_packet_size` bytes, or this many if that is more.
const BUDGET_BYTES_MIN: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Aliases {
    topics: BTreeMap<NonZeroU16, ByteString>,
    bytes: usize,
}

impl Aliases {
    /// Removes the alias from `message`, and either records or fills in its Topic Name.
    pub fn resolve(&mut self, message: &mut Publish, config: &Config) -> Result<(), Violation> {
        let Some(alias) = message.properties.as_mut().and_then(|properties| properties.topic_alias.take()) else {
            return Ok(());
        };
        if alias.get() > config.topic_alias_max {
            return Err(Violation::new(code::TOPIC_ALIAS_INVALID, "topic alias exceeds the maximum"));
        }
        if message.topic.is_empty() {
            message.topic = self.topics.get(&alias).ok_or(Violation::protocol("topic alias is not set"))?.clone();
            return Ok(());
        }
        let replaced = self.topics.get(&alias).map_or(0, |topic| topic.len());
        let bytes = self.bytes - replaced + message.topic.len();
        if bytes > BUDGET_BYTES_MIN.max(config.max_packet_size as usize) {
            return Err(Violation::new(code::QUOTA_EXCEEDED, "topic aliases exceed their memory limit"));
        }
        self.bytes = bytes;
        self.topics.insert(alias, message.topic.clone());
        Ok(())
    }
}
