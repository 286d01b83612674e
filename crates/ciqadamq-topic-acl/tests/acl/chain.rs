//! The plugin beside others: later ACLs, egress bridges and the plugin manager.

use rmqtt::codec::v5::{PublishAckReason, SubscribeAckReason};
use rmqtt::hook::{HookResult, Parameter, Priority, Type};
use rmqtt::types::{PublishAclResult, PublishResult, SubscribeAclResult};
use serde_json::json;

use crate::support::{ACCEPTED, FORBIDDEN, Server, alice, message, superuser};

const NAME: &str = "ciqadamq-topic-acl";

/// The priority of `rmqtt-acl`.
const LATER: Priority = 10;

/// Adds an ACL that gives every message and filter the same verdict.
fn add_later_acl(server: &Server, allows: bool) {
    server.add_hook(Type::MessagePublishCheckAcl, LATER, move |_, _| {
        let refusal = PublishAclResult(PublishResult::reason_code(PublishAckReason::NotAuthorized, None, false));
        (false, Some(HookResult::PublishAclResult(if allows { PublishAclResult::allow() } else { refusal })))
    });
    server.add_hook(Type::ClientSubscribeCheckAcl, LATER, move |parameter, _| {
        let Parameter::ClientSubscribeCheckAcl(_, subscribe) = parameter else { unreachable!() };
        let verdict = if allows {
            SubscribeAclResult::new_success(subscribe.opts.qos(), None)
        } else {
            SubscribeAclResult::new_failure(SubscribeAckReason::NotAuthorized)
        };
        (false, Some(HookResult::SubscribeAclResult(verdict)))
    });
}

#[test]
fn a_session_without_a_principal_is_refused() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let mut stranger = server.stranger();
    assert_eq!(stranger.publish(&message("chatsync")), FORBIDDEN);
    assert!(!stranger.may_subscribe("fanout/#"));
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), ["publish unknown_user 1", "subscribe unknown_user 1"]);
}

#[test]
fn a_later_acl_can_admit_a_stranger_but_cannot_give_a_user_more() {
    let server = Server::start();
    add_later_acl(&server, true);
    let mut stranger = server.stranger();
    assert_eq!(stranger.publish(&message("in/bob")), ACCEPTED);
    assert!(stranger.may_subscribe("chat/bob/#"));

    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("in/bob")), FORBIDDEN);
    assert!(!phone.may_subscribe("chat/bob/#"));
}

#[test]
fn a_later_acl_can_restrict_a_user_but_not_a_superuser() {
    let server = Server::start();
    add_later_acl(&server, false);
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("chatsync")), FORBIDDEN);
    assert!(!phone.may_subscribe("fanout/#"));

    let mut backend = server.log_in(superuser("backend"));
    assert_eq!(backend.publish(&message("chatsync")), ACCEPTED);
    assert!(backend.may_subscribe("fanout/#"));
}

#[test]
fn a_bridge_gets_no_refused_message() {
    let server = Server::start();
    let bridged = server.add_bridge();
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("in/bob")), FORBIDDEN);
    assert_eq!(phone.publish(&message("in/alice")), ACCEPTED);
    server.principal("phone").withdraw();
    assert_eq!(phone.publish(&message("chatsync")), FORBIDDEN);
    assert_eq!(*bridged.lock().unwrap(), ["in/alice"]);
    assert_eq!(server.refusals(), ["publish not_granted 1", "publish withdrawn 1"]);
}

#[test]
fn a_rewritten_message_is_checked_on_its_new_topic_also_for_a_bridge() {
    let server = Server::start();
    server.add_rewrite(|publish| {
        publish.topic = if publish.topic == "old" { "chatsync" } else { "in/bob" }.into();
    });
    let bridged = server.add_bridge();
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("chatsync")), FORBIDDEN);
    assert_eq!(phone.publish(&message("old")), ACCEPTED);
    assert_eq!(*bridged.lock().unwrap(), ["old"]);
}

#[test]
fn the_plugin_shows_its_own_version_and_cannot_be_stopped() {
    let server = Server::start();
    let plugins = &server.scx.plugins;
    let info = server.runtime.block_on(plugins.get(NAME).unwrap().to_info(NAME)).unwrap().to_json().unwrap();
    assert_eq!(info["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(info["attrs"], json!({"on_deny": "drop", "auto_subscribe": false}));

    assert!(!server.runtime.block_on(plugins.stop(NAME)).unwrap());
    assert_eq!(server.log_in(alice("phone")).publish(&message("in/bob")), FORBIDDEN);
}
