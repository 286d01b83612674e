//! Checks the messages with restricted events of 2.8.0. `examples/fixtures/purposes.rs` writes them.

use ciqadamq_tests::fixtures::RESTRICTED_MESSAGES;
use ciqadamq_tests::{Broker, Version};

use super::data::{backend, resume};

/// The new message may cause both events. A forbidden event of a stored message would come before those.
pub(super) fn check(broker: &Broker) {
    backend(broker).publish_ok("chat/uc/new", "new", 1);
    let mut device = resume(broker, "uc", Version::V5, "restricted");
    for text in RESTRICTED_MESSAGES.map(|(text, _)| text).into_iter().chain(["new"]) {
        device.expect(&format!("chat/uc/{text}"), text);
    }
    let mut worker = resume(broker, "root", Version::V5, "event-worker");
    for (kind, text) in [("offline", "push"), ("offline", "new"), ("delivered", "receipt"), ("delivered", "new")] {
        assert_eq!(worker.message().event(kind)["topic"], format!("chat/uc/{text}"));
    }
}
