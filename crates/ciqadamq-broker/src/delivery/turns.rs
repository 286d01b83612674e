//! Lets the members of each shared group take turns.

use ciqadamq_session_state::{Affinity, ShareId};
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::types::HashMap;
use serde::Deserialize;

const PLUGIN: &str = "rmqtt-shared-subscription";
/// At this many groups, all turns are reset. Nothing reports the end of a group, so the map would otherwise grow
/// forever.
const GROUPS_MAX: usize = 10_000;

/// Each group's turn for QoS 0 messages. The log keeps the turns for QoS 1 and 2, and knows which members have room.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<ShareId, usize>>);

#[derive(Default, Deserialize)]
struct Settings {
    strategy: Option<String>,
}

/// Which messages must go to the same member under rmqtt-shared-subscription's strategy. The log applies this also to
/// the messages that wait in a group.
pub(crate) fn affinity(scx: &ServerContext) -> Option<Affinity> {
    match Settings::read(scx)?.strategy.as_deref()? {
        "hash_topic" => Some(Affinity::Topic),
        "hash_clientid" | "sticky" => Some(Affinity::Publisher),
        _ => None,
    }
}

impl Settings {
    fn read(scx: &ServerContext) -> Option<Self> {
        scx.plugins.read_config_default(PLUGIN).ok().filter(|_| scx.plugins.is_active(PLUGIN))
    }
}

impl Turns {
    /// Returns `None` if the strategy ties a message to a member, in which case the plugin must choose.
    pub(crate) fn if_configured(scx: &ServerContext) -> Option<Self> {
        let strategy = Settings::read(scx)?.strategy;
        let is_any_member =
            matches!(strategy.as_deref(), None | Some("round_robin" | "round_robin_per_group" | "random"));
        is_any_member.then(Self::default)
    }

    /// Returns the index of the member whose turn it is. `members` must be at least 1.
    pub(crate) fn next(&self, group: ShareId, members: usize) -> usize {
        let mut turns = self.0.lock();
        if turns.len() >= GROUPS_MAX && !turns.contains_key(&group) {
            turns.clear();
        }
        let turn = turns.entry(group).or_insert_with(|| rand::random_range(0..members));
        *turn = (*turn + 1) % members;
        *turn
    }
}
