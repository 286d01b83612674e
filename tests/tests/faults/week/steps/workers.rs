//! What happens to the backend.

use std::thread;
use std::time::Duration;

use super::meanwhile;
use crate::week::Week;
use crate::week::actor::{Actor, Mode};
use crate::week::ledger::Cause;
use crate::week::letters::TEXT_BYTES;
use crate::week::status::Row;
use crate::week::workers::{GROUP, QUEUE, QUEUE_LENGTH};

/// The length of a short trouble.
const MOMENT: Duration = Duration::from_secs(2);
const UNKNOWN_TOPIC_OR_PARTITION: u8 = 3;
const NOT_LEADER_FOR_PARTITION: u8 = 6;
const NOT_ENOUGH_REPLICAS: u8 = 19;

/// All workers stop in the middle of their work, and new ones start.
pub fn deploy(week: &mut Week) {
    week.phones.chat(40, TEXT_BYTES, &mut week.random);
    thread::sleep(week.random.millis(50, 200));
    replace(week, week.workers.actors());
}

/// The workers keep their connections and their unacknowledged letters, until their supervisor replaces them.
pub fn hang(week: &mut Week) {
    let hung = [week.random.pick(&week.workers.mqtt), &week.workers.amqp, &week.workers.kafka];
    hung.iter().for_each(|worker| worker.order(Mode::Frozen));
    week.phones.chat(40, TEXT_BYTES, &mut week.random);
    thread::sleep(MOMENT);
    replace(week, hung);
}

pub fn keep_group_down(week: &mut Week) {
    stop(week, &week.workers.mqtt);
    week.phones.chat(60, TEXT_BYTES, &mut week.random);
    meanwhile(week);
    week.expect_row(1, &Row::new("no_consumer", "group", GROUP));
    week.workers.mqtt.iter().for_each(Actor::run);
}

/// The queue fills, and refuses letters. The phones keep those, and try again.
pub fn keep_consumer_down(week: &mut Week) {
    let refused = Row::new("refused", "queue", QUEUE);
    week.ledger.causes.begin(&Cause::FullQueue);
    stop(week, [&week.workers.amqp]);
    week.phones.chat(QUEUE_LENGTH + 10, TEXT_BYTES, &mut week.random);
    meanwhile(week);
    week.expect_row(1, &Row::new("no_consumer", "queue", QUEUE));
    week.expect_row(1, &refused);
    week.workers.amqp.run();
    week.settle();
    week.ledger.causes.end(&Cause::FullQueue);
    week.status.end(&refused);
}

pub fn keep_kafka_down(week: &mut Week) {
    stop(week, [&week.workers.kafka]);
    week.site.kafka.order("down");
    week.phones.chat(60, TEXT_BYTES, &mut week.random);
    meanwhile(week);
    thread::sleep(MOMENT);
    week.site.kafka.order("up");
    week.workers.kafka.run();
}

/// Kafka restarts, and does not know its topic for a moment.
pub fn fail_kafka_briefly(week: &mut Week) {
    let kafka = &mut week.site.kafka;
    let topic = kafka.topic.clone();
    kafka.order("down");
    week.phones.chat(30, TEXT_BYTES, &mut week.random);
    kafka.order(&format!("deny {topic} {UNKNOWN_TOPIC_OR_PARTITION}"));
    kafka.order(&format!("fail {NOT_LEADER_FOR_PARTITION} {NOT_ENOUGH_REPLICAS}"));
    kafka.order("up");
    thread::sleep(MOMENT);
    kafka.order(&format!("deny {topic} 0"));
}

/// Stops these workers, and starts them again.
fn replace<'a>(week: &Week, workers: impl IntoIterator<Item = &'a Actor>) {
    let workers: Vec<_> = workers.into_iter().collect();
    stop(week, workers.iter().copied());
    workers.into_iter().for_each(Actor::run);
}

fn stop<'a>(week: &Week, workers: impl IntoIterator<Item = &'a Actor>) {
    workers.into_iter().for_each(|worker| worker.order(Mode::Stopped));
    week.wait_for_clients();
}
