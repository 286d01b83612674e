//! Checks the judgements of work queues of 2.8.0. `examples/fixtures/judgements.rs` writes them.

use ciqadamq_tests::fixtures::{TYPING_QUEUE, account};
use ciqadamq_tests::{Broker, Version};
use serde_json::Value;

/// `lanes` are those that the release has listed for [`TYPING_QUEUE`].
pub(super) fn check(broker: &Broker, lanes: &Value) {
    assert_eq!(broker.rest.get(&format!("{TYPING_QUEUE}/lanes")).json()["lanes"], *lanes);

    let mut worker = broker.client(&account("root"), Version::V5, "hung");
    worker.auto_ack = false;
    worker.subscribe(&["$share/workers/hung"]);
    let problem = broker.rest.wait_for_problem("hung_consumer", "workers/hung");
    assert!(problem["cause"].as_str().unwrap().contains("in time, 2 times in a row"), "{problem}");
}
