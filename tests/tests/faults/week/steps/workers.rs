//! What happens to the backend.

use std::thread;
use std::time::Duration;

use super::operator::{self, Sessions};
use super::{jobs, meanwhile, start_chatter};
use crate::actor::{Actor, Mode};
use crate::violations::Kind;
use crate::week::Week;
use crate::week::ledger::Cause;
use crate::week::letters::{Backend, TEXT_BYTES};
use crate::week::site::BRIDGE;
use crate::week::status::Row;
use crate::week::workers::{GROUP, QUEUE, QUEUE_LENGTH};

/// The length of a short trouble.
const MOMENT: Duration = Duration::from_secs(2);
const EXPIRY: &str = "mqtt.message_expiry_secs";
/// This stands for the 30 days of chat.toml, during the one outage that must last longer.
const SHORT_EXPIRY: &str = "3s";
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
    week.wait_for_clients();
    week.phones.chat(40, TEXT_BYTES, &mut week.random);
    week.site.reload_old_backlog_secs(1);
    week.expect_troubles(&[
        Row::new("hung_consumer", "group", GROUP),
        Row::new("hung_consumer", "queue", QUEUE),
        Row::new("old_backlog", "queue", QUEUE),
    ]);
    week.site.reload_old_backlog_secs(300);
    replace(week, week.workers.actors().filter(|worker| !worker.is_running()));
}

/// The new password ends the sessions, so the group has no member while it takes letters.
pub fn keep_group_down(week: &mut Week) {
    stop(week, &week.workers.mqtt);
    week.phones.chat(30, TEXT_BYTES, &mut week.random);
    operator::change_password(week, &week.workers.mqtt.each_ref(), Sessions::End);
    week.phones.chat(30, TEXT_BYTES, &mut week.random);
    meanwhile(week);
    let scope = week.ledger.scope(week.phones.awake_ids());
    week.expect(Kind::Stuck, || match week.ledger.waiting_for(Backend::Amqp, &scope) {
        0 => Ok(()),
        count => Err(format!("{count} letters have not reached the AMQP worker")),
    });
    week.workers.mqtt.iter().for_each(Actor::run);
}

/// The queue fills, and refuses letters. The phones keep those, and try again.
pub fn keep_consumer_down(week: &mut Week) {
    week.ledger.causes.begin(&Cause::FullQueue);
    stop(week, [&week.workers.amqp]);
    week.phones.chat(QUEUE_LENGTH + 10, TEXT_BYTES, &mut week.random);
    meanwhile(week);
    week.expect_troubles(&["no_consumer", "near_limit", "refused"].map(|kind| Row::new(kind, "queue", QUEUE)));
    week.workers.amqp.run();
    week.settle();
    week.ledger.causes.end(&Cause::FullQueue);
    // The queue may have refused letters until now.
    week.status.end(&Row::new("refused", "queue", QUEUE));
}

/// The outage is longer than the expiry and the time until a queue is abandoned. Somebody watches in an undeclared group
/// and forgets it, and that group's loss shows that the expiry has passed. The operator edits the entry before Kafka returns.
pub fn keep_down_beyond_expiry(week: &mut Week) {
    let forgotten = "trial/chatsync/+";
    week.site.set(EXPIRY, SHORT_EXPIRY);
    operator::restart_in_turn(week);
    // More letters would only make the recovery longer.
    week.chatter.stop();
    stop(week, week.workers.mqtt.iter().chain([&week.workers.kafka]));
    week.site.kafka.order("down");
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    let unserved = Row::new("no_consumer", "group", GROUP);
    week.expect_row(1, &unserved);

    let mut watcher = jobs::connect_persistently(week, "trial");
    jobs::watch(week, &mut watcher, forgotten);
    watcher.disconnect();
    week.phones.chat(10, TEXT_BYTES, &mut week.random);
    week.expect_troubles(&[unserved, Row::new("bridge", "bridge", BRIDGE), Row::new("discarded", "group", forgotten)]);
    operator::run(week, &["groups", "delete", forgotten]);

    week.site.set(EXPIRY, "30d");
    week.site.widen_kafka_filter();
    start_chatter(week);
    operator::restart_in_turn(week);
    week.site.kafka.order("up");
    week.workers.mqtt.iter().chain([&week.workers.kafka]).for_each(Actor::run);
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
