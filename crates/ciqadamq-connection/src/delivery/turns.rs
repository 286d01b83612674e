//! Lets the members of each shared group take turns.

use ciqadamq_session_state::ShareId;
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::types::HashMap;
use serde::Deserialize;

const PLUGIN: &str = "rmqtt-shared-subscription";
/// All turns are forgotten at this many groups, because nothing reports the end of one.
const GROUPS_MAX: usize = 10_000;

/// The turns for QoS 0 messages. The log keeps those for the others, and knows which members have room.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<ShareId, usize>>);

#[derive(Default, Deserialize)]
struct Settings {
    strategy: Option<String>,
}

impl Turns {
    /// `None` if the strategy ties a message to a member, so that the plugin must choose.
    pub(crate) fn if_configured(scx: &ServerContext) -> Option<Self> {
        let settings: Settings =
            scx.plugins.read_config_default(PLUGIN).ok().filter(|_| scx.plugins.is_active(PLUGIN))?;
        let is_any_member =
            matches!(settings.strategy.as_deref(), None | Some("round_robin" | "round_robin_per_group" | "random"));
        is_any_member.then(Self::default)
    }

    /// The index of the next of these members. There must be at least one.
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
