//! Finds the hooks that no plugin handles, so that connections need not fire them for each message.

use ciqadamq_broker::{HookShortcuts, UnusedHooks};
use ciqadamq_topic_acl::PublishCheck;
use tracing::info;

use super::Node;

/// The plugins that handle none of the hooks in [`UnusedHooks`], and that cannot start another plugin.
///
/// Any other plugin makes every hook fire. The ACL handles MessagePublish only for Wills, and for the sake of bridges.
/// Among these plugins, only the ACL handles MessagePublishCheckAcl.
const WITHOUT_MESSAGE_HOOKS: &[&str] = &[
    "ciqadamq-amqp",
    "ciqadamq-auth",
    "ciqadamq-auth-http",
    "ciqadamq-cluster",
    "ciqadamq-connection",
    "ciqadamq-expiry",
    "ciqadamq-metrics",
    "ciqadamq-rabbitmq",
    "ciqadamq-rest",
    "ciqadamq-retain",
    "ciqadamq-router",
    "ciqadamq-session-store",
    "ciqadamq-topic-acl",
    "ciqadamq-user-store",
    "rmqtt-bridge-egress-kafka",
    "rmqtt-bridge-ingress-kafka",
    "rmqtt-cluster-raft",
    "rmqtt-shared-subscription",
];

impl Node<'_> {
    /// The hooks that a message may skip. Call it when all plugins are registered.
    pub(super) fn hook_shortcuts(&self, acl: Option<PublishCheck>) -> HookShortcuts {
        let running = self.scx.plugins.iter().filter(|plugin| plugin.active()).map(|plugin| plugin.key().clone());
        let running: Vec<_> = running.collect();
        let mut shortcuts = HookShortcuts {
            unused: unused(&running, self.config.rabbitmq.compatible),
            publish_check: None,
            has_no_forwarder: !running.iter().any(|plugin| may_forward(plugin)),
        };
        // `ciqadamq-rabbitmq` then restores the topic of each delivery.
        shortcuts.unused.delivery &= !self.config.rabbitmq.sparkplug;
        if let Some(acl) = acl.filter(|_| shortcuts.unused.delivery) {
            shortcuts.publish_check = Some(Box::new(move |principal, publish| acl.admits(principal, publish)));
        }
        shortcuts
    }
}

/// Whether a plugin may pass on or keep a message that has no subscriber. A site's own plugin may.
fn may_forward(plugin: &str) -> bool {
    match plugin.strip_prefix("rmqtt-") {
        _ if WITHOUT_MESSAGE_HOOKS.contains(&plugin) => false,
        Some(official) => matches!(official, "web-hook" | "message-storage") || official.starts_with("bridge-egress-"),
        None => true,
    }
}

/// `rewrites_topics` is `rabbitmq.compatible`, with which `ciqadamq-rabbitmq` handles MessagePublish.
fn unused(running: impl IntoIterator<Item: AsRef<str>>, rewrites_topics: bool) -> UnusedHooks {
    let mut unused = UnusedHooks::default();
    match running.into_iter().find(|name| !WITHOUT_MESSAGE_HOOKS.contains(&name.as_ref())) {
        Some(plugin) => info!(plugin = plugin.as_ref(), "all hooks fire for each message"),
        None => unused.delivery = true,
    }
    unused.undelivered = unused.delivery;
    unused.publish = unused.delivery && !rewrites_topics;
    unused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plugin_that_takes_messages_from_a_hook_may_forward_them() {
        assert!(["rmqtt-web-hook", "rmqtt-bridge-egress-nats", "ciqadamq-sender"].into_iter().all(may_forward));
        assert!(!["rmqtt-auth-jwt", "rmqtt-bridge-egress-kafka", "ciqadamq-auth"].into_iter().any(may_forward));
    }

    #[test]
    fn a_plugin_that_is_not_listed_gets_every_hook() {
        let skipped = |running: &[&str], rewrites_topics| {
            let unused = unused(running, rewrites_topics);
            assert_eq!(unused.undelivered, unused.delivery);
            (unused.delivery, unused.publish)
        };
        assert_eq!(skipped(&["ciqadamq-auth", "ciqadamq-rabbitmq"], false), (true, true));
        assert_eq!(skipped(&["ciqadamq-auth", "ciqadamq-rabbitmq"], true), (true, false));
        // The first can load any other official plugin later.
        for other in ["rmqtt-http-api", "rmqtt-web-hook", "ciqadamq-sender"] {
            assert_eq!(skipped(&["ciqadamq-auth", other], false), (false, false));
        }
    }
}
