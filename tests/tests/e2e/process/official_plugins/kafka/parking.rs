//! A durable egress entry whose records Kafka refuses.

use std::collections::BTreeSet;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version, eventually_within};

use super::{
    BEYOND_WINDOW, EGRESS, Kafka, WAIT, count, start, wait_for_count, wait_for_problem, wait_for_problems_to_end,
};
use crate::process::official_plugins::backend;

const GROUP: &str = "kafka+to_kafka/updates";
const INVALID_RECORD: u8 = 87;

fn refuse_all(kafka: &mut Kafka) {
    kafka.order(&format!("fail{}", format!(" {INVALID_RECORD}").repeat(1000)));
}

fn is_work_queue(broker: &Broker) -> bool {
    broker.rest.get("/api/v1/groups/kafka%2Bto_kafka%2Fupdates").json()["work"].is_object()
}

fn values(kafka: &Kafka, count: usize) -> BTreeSet<String> {
    kafka.read(count).into_iter().map(|record| record.value).collect()
}

#[test]
fn records_that_a_wrong_schema_refuses_are_parked_through_a_crash_until_the_operator_retries_them() {
    let mut kafka = Kafka::start_mock();
    let mut broker = start(BrokerOptions::short_timers(), EGRESS, &kafka, &[]);
    let texts = ["a", "b", "c", "d", "e"];
    refuse_all(&mut kafka);
    let user = broker.user("ua");
    broker.client(&user, Version::V5, "phone").publish_burst(texts.map(|text| Publish::new("updates", text, 1)));
    let problem = wait_for_problem(&broker, "has parked 5 messages");
    assert!(problem.contains("schema") && is_work_queue(&broker), "{problem}");
    assert_eq!(count(&broker, "skipped"), 0);

    kafka.order("heal");
    broker.kill9();
    broker.start_again();
    broker.client(&user, Version::V5, "phone").publish_ok("updates", "later", 0);
    assert_eq!(values(&kafka, 1), ["later".to_owned()].into());

    broker.cli(&format!("groups parked {GROUP} --retry"), 0);
    assert!(values(&kafka, 6).iter().eq(texts.iter().chain(&["later"])));
    eventually_within(WAIT, "the group is a plain one again", || (!is_work_queue(&broker)).then_some(()));
    wait_for_problems_to_end(&broker);
}

#[test]
fn a_short_refusal_of_a_backlog_needs_no_operator() {
    let mut kafka = Kafka::start_mock();
    // The records of a refused batch are sent one by one, which is slow.
    let batches = ("[bridges.properties]", "[bridges.properties]\n'batch.num.messages' = '20'");
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[batches]);
    kafka.order("down");
    backend(&broker).publish_burst((0..BEYOND_WINDOW).map(|number| Publish::new("updates", number.to_string(), 1)));
    kafka.order(&format!("fail{}", format!(" {INVALID_RECORD}").repeat(10)));
    kafka.order("up");
    assert_eq!(values(&kafka, BEYOND_WINDOW).len(), BEYOND_WINDOW);
    assert!(broker.log().contains("the message is parked if this lasts") && count(&broker, "skipped") == 0);
    eventually_within(WAIT, "the group is a plain one again", || (!is_work_queue(&broker)).then_some(()));
}

#[test]
fn parked_records_count_against_their_sender_and_stop_nobody_else() {
    let kafka = Kafka::start_mock();
    let limit = ("[bridges.properties]", "[bridges.properties]\n'message.max.bytes' = '10000'");
    let broker =
        start(BrokerOptions::short_timers().set("limits.input_messages_per_user", 3), EGRESS, &kafka, &[limit]);
    let [mut abuser, mut other] = ["ua", "ub"].map(|userid| broker.client(&broker.user(userid), Version::V5, userid));
    let large = Publish::new("updates", "confidential".repeat(1000), 1);
    eventually_within(WAIT, "the sender is refused", || (abuser.publish(&large) == Outcome::Acked(0x97)).then_some(()));
    other.publish_ok("updates", "text", 1);
    wait_for_count(&broker, "records", 1);
    assert_eq!(count(&broker, "skipped"), 0);
    assert!(!broker.log().contains("confidential"));
}
