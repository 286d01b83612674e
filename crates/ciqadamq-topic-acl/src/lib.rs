//! Enforces the ACL: which topics a client may publish and subscribe to.
//!
//! The rules are in [`ciqadamq_core::AccessRules`]. This crate applies them in three of rmqtt's hooks:
//!
//! * **SUBSCRIBE**: a filter is refused with 0x87 (v5) or 0x80. The packet's other filters are not affected.
//! * **PUBLISH**: refused as `acl.on_deny` says.
//! * **Will**: checked again when it fires, because the user may have lost the right since the CONNECT.
//!
//! Every publish is checked against the principal in memory, without allocation. That is cheaper than a cache, and a
//! change of a user's rights applies to the next packet.
//!
//! A session that another authentication plugin accepted has no principal. This plugin refuses it but lets the hook
//! chain continue, so that an ACL plugin for such users can still allow it. For our users, a refusal ends the chain. An
//! approval does not, so that `rmqtt-acl` can restrict them further.

mod auto;
mod hooks;
mod metrics;
mod plugin;

pub use hooks::{PRIORITY, PublishCheck, may_subscribe};
pub use plugin::{AclConfig, Egress, Limits, OnDeny, register};
