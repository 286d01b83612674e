//! The hooks that a message may skip. rmqtt does not tell which hooks have handlers, so the launcher does.

use ciqadamq_core::Principal;
use rmqtt::types::Publish;

/// Allows a message in place of MessagePublishCheckAcl, and counts it against the publish rate.
pub(crate) type PublishCheck = Box<dyn Fn(&Principal, &Publish) -> bool + Send + Sync>;

/// By default, every hook fires.
#[derive(Default)]
pub struct HookShortcuts {
    /// These hooks must have no handler, now or later.
    pub unused: UnusedHooks,
    /// Every handler of the hook, now and later, must allow the messages that this allows.
    pub publish_check: Option<PublishCheck>,
    /// Whether no plugin passes messages on from a hook, so that a message without a subscriber reaches nobody.
    pub has_no_forwarder: bool,
}

/// The hooks that no plugin of this process handles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnusedHooks {
    /// ClientKeepalive, MessageExpiryCheck, MessageDelivered, MessageAcked, and rmqtt's storage of sessions and messages.
    pub delivery: bool,
    /// MessagePublish for a client's PUBLISH.
    pub publish: bool,
    /// OfflineInflightMessages, and the message in MessageDropped. That hook still fires, but may get an empty message.
    pub undelivered: bool,
}
