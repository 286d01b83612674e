//! The things that honest people do. To add one, write its function and give it a row in [`ROUND`].
//!
//! A step leaves all workers running. It announces each [`Cause`](super::ledger::Cause) for a disconnect or a refusal,
//! and expects a row in the list of problems for each trouble.

mod jobs;
mod operator;
pub mod people;
mod phones;
mod services;
mod store;
mod workers;

use super::chatter::Chatter;
use super::phones::Phones;
use super::{Plan, Week};
use crate::actor::Mode;

/// A name that completes "while ...", and a function.
pub type Step = (&'static str, fn(&mut Week));

pub const PLAN: Plan = Plan {
    adjust: |options| options,
    enrol: Phones::enrol,
    first: ("the service opens", open),
    round: ROUND,
    last: ("the operator clears the store", store::clear),
};

/// Each round has all of these, in the order that the seed chooses.
const ROUND: &[Step] = &[
    ("people send texts", phones::send_texts),
    ("people send pictures", phones::send_pictures),
    ("a large room gets a picture", phones::send_picture_to_everybody),
    ("an app sets its own x-userids", phones::set_own_list),
    ("phones fall asleep", phones::fall_asleep),
    ("phones wake up", phones::wake_up),
    ("phones change networks", phones::change_networks),
    ("a room gets letters in a full store", store::fill_beside_room),
    ("the worker for receipts restarts in a full store", services::restart_receipts),
    ("an archive of the rooms stays down", services::keep_archive_down),
    ("a service without a group stays down", services::keep_plain_subscriber_down),
    ("a user tries to join the backend's group", services::join_as_user),
    ("the workers are deployed again", workers::deploy),
    ("workers hang", workers::hang),
    ("the MQTT workers stay down and get a new password", workers::keep_group_down),
    ("the AMQP worker stays down", workers::keep_consumer_down),
    ("Kafka and the MQTT workers stay down beyond the expiry", workers::keep_down_beyond_expiry),
    ("Kafka fails briefly", workers::fail_kafka_briefly),
    ("users change their passwords", operator::change_user_passwords),
    ("the backend gets new passwords", operator::change_backend_passwords),
    ("the operator watches a topic", operator::watch_topic),
    SAME_PASSWORDS,
    TOKENS,
    RELOAD,
    BACKUP,
];

pub const QUIET: Step = ("five quiet minutes pass", |week| week.expect_no_problems());

const SAME_PASSWORDS: Step = ("a script sets the same passwords again", operator::set_same_passwords);
const TOKENS: Step = ("the operator rotates the tokens", operator::rotate_tokens);
const RELOAD: Step = ("the operator edits and reloads the configuration", operator::reload);
const BACKUP: Step = ("the operator takes a backup", operator::back_up);
const RESTART: Step = ("the operator restarts the nodes in turn", operator::restart_in_turn);

/// These need no worker, so one of them also happens while a worker stays down.
const DURING_OUTAGES: &[Step] = &[SAME_PASSWORDS, TOKENS, RELOAD, BACKUP, RESTART];

fn open(week: &mut Week) {
    operator::set_up(week);
    week.workers.actors().chain(week.phones.actors()).for_each(|actor| actor.run());
    week.wait_for_clients();
    week.phones.lost.iter().for_each(|phone| phone.actor.order(Mode::Stopped));
    start_chatter(week);
}

fn start_chatter(week: &mut Week) {
    week.chatter = Chatter::start(week.phones.clone(), week.ledger.clone(), week.random.fork());
}

fn meanwhile(week: &mut Week) {
    let (name, step) = *week.order.pick(DURING_OUTAGES);
    week.ledger.violations.say(&format!("  meanwhile {name}"));
    step(week);
}
