//! An authentication service replaces the configured rules for its users.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{FilterPrefix, Principal, Revision, ServiceAction, ServiceRefusal, ServiceRights};
use ciqadamq_tests::Outcome;

use crate::support::{ACCEPTED, FORBIDDEN, GRANTED, NOT_AUTHORIZED, Server, message, principal};

/// A user of a service that allows a few topics and the group `workers` at QoS 1, and has no verdict on `outage`.
pub fn service_user(client_id: &str) -> Principal {
    principal("dave", client_id, Revision::SERVICE, false, false).with_service(Arc::new(Service))
}

#[derive(Debug)]
struct Service;

#[async_trait]
impl ServiceRights for Service {
    async fn check(&self, action: ServiceAction<'_>) -> Result<(), ServiceRefusal> {
        let topic = match action {
            ServiceAction::Subscribe { prefix: Some(FilterPrefix::Share("workers")), qos: 1, .. } => return Ok(()),
            ServiceAction::Publish(topic) | ServiceAction::Subscribe { filter: topic, .. } => topic,
            other => panic!("the ACL has asked about {other:?}"),
        };
        match topic {
            "sensors" | "$SYS/x" | "fanout/#" => Ok(()),
            "outage" => Err(ServiceRefusal::Unavailable),
            _ => Err(ServiceRefusal::Denied),
        }
    }
}

#[test]
fn the_service_decides_on_messages_and_bridges_get_only_the_allowed_ones() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let bridged = server.add_bridge();
    let mut device = server.log_in(service_user("device"));
    assert_eq!(device.publish(&message("chatsync")), FORBIDDEN);
    assert_eq!(device.publish(&message("sensors")), ACCEPTED);
    assert_eq!(*bridged.lock().unwrap(), ["sensors"]);
    assert_eq!(watcher.topics(), ["sensors"]);
}

#[test]
fn the_service_decides_on_filters_with_their_group_and_qos() {
    let server = Server::start();
    let mut device = server.log_in(service_user("device"));
    assert_eq!(device.try_subscribe(&[("sensors", 1), ("chat/dave/#", 1)]), [GRANTED, NOT_AUTHORIZED]);
    let shared = [("$share/workers/jobs", 1), ("$share/workers/jobs", 2), ("$share/others/jobs", 1)];
    assert_eq!(device.try_subscribe(&shared), [GRANTED, NOT_AUTHORIZED, NOT_AUTHORIZED]);
}

#[test]
fn the_service_cannot_grant_system_topics() {
    let server = Server::start();
    let mut device = server.log_in(service_user("device"));
    assert_eq!(device.publish(&message("$SYS/x")), FORBIDDEN);
    assert!(!device.may_subscribe("$SYS/x"));
}

#[test]
fn a_message_without_a_verdict_is_not_acknowledged_despite_on_deny_drop() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let mut device = server.log_in(service_user("device"));
    assert_eq!(device.try_subscribe(&[("outage", 1)]), [0x83]);
    assert!(matches!(device.publish(&message("outage")), Outcome::Closed(_)));
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), ["publish service_unavailable 1", "subscribe service_unavailable 1"]);
}
