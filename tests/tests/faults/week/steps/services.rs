//! The backend's smaller services. Each has a group or a session of its own, which lasts for one step.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Connect, Link, Message, Version};
use serde_json::Value;

use super::jobs::{self, LetterCopy};
use super::{operator, store};
use crate::violations::Kind;
use crate::week::Week;
use crate::week::letters::{Address, Letter, TEXT_BYTES, TRACE};
use crate::week::site::{QUEUE_MESSAGES, STORE_MESSAGES};
use crate::week::status::Row;

/// They make a large queue, but stay far below the backend's share.
const RECEIPTS: usize = STORE_MESSAGES / 10;

/// The group's only worker has a clean session, and is deployed again while the phones acknowledge letters.
pub fn restart_receipts(week: &mut Week) {
    let group = "receipts/$events/delivered/+";
    store::fill(week);
    operator::run(week, &["groups", "declare", group]);
    let mut worker = jobs::connect(week, "receipts");
    worker.subscribe(&[&format!("$share/{group}")]);
    worker.disconnect();

    let awake = week.phones.awake(&mut week.random);
    let readers = awake.iter().cycle().take(RECEIPTS);
    let addresses: Vec<_> = readers.map(|phone| Address::Person(phone.userid.clone())).collect();
    let letters = jobs::send(week, &addresses);
    week.settle();
    jobs::collect(week, group, &letters, copy_in_receipt);
    operator::run(week, &["groups", "delete", group]);
}

/// The archive's copies take little of the store, so the chat goes on and no limit is near.
pub fn keep_archive_down(week: &mut Week) {
    let group = "archive/chat/#";
    store::fill(week);
    operator::run(week, &["groups", "declare", group]);
    let letters = jobs::send(week, &store::letters_for_lost_room(week));
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    week.settle();

    // The row appears only after some seconds, and other steps wait for its kind.
    let unserved = Row::new("no_consumer", "group", group);
    week.status.begin(&unserved);
    week.check_status();
    week.status.end(&unserved);
    jobs::collect(week, group, &letters, copy_in_delivery);
    operator::run(week, &["groups", "delete", group]);
}

/// The backend exports one person's letters. That person may read the filter, but must not take them from the group.
pub fn join_as_user(week: &mut Week) {
    let phone = week.random.pick(&week.phones.regular);
    let filter = format!("chat/{}/#", phone.userid);
    let addresses = vec![Address::Person(phone.userid.clone()); 5];
    let connect = Connect::new(Version::V5, Link::Tcp, "curious").login(&phone.actor.username, phone.actor.secret());
    let group = format!("export/{filter}");
    operator::run(week, &["groups", "declare", &group]);
    let letters = jobs::send(week, &addresses);

    let mut user = jobs::connect_with(week, &connect);
    user.subscribe(&[&filter]);
    if user.may_subscribe(&format!("$share/{group}")) {
        week.ledger.violations.add(Kind::Misdelivered, format!("a user has joined {group}"));
    }
    jobs::collect(week, &group, &letters, copy_in_delivery);
    user.disconnect();
    operator::run(week, &["groups", "delete", &group]);
}

/// Without `$share`, the service's session drops messages as a device's does, and the list of problems must say so.
pub fn keep_plain_subscriber_down(week: &mut Week) {
    let (client_id, topic) = ("billing", "invoices");
    week.ledger.add_device(client_id, &week.workers.operator.userid);
    let mut service = jobs::connect_persistently(week, client_id);
    service.subscribe(&[topic]);
    service.disconnect();
    week.site.any_node().rest.wait_offline(client_id);

    let mut shop = jobs::connect(week, "shop");
    shop.publish_burst(vec![Publish::new(topic, "invoice", 1); QUEUE_MESSAGES + 10]);
    shop.disconnect();
    week.expect_troubles(&[Row::new("discarded", "session", client_id)]);
    operator::kick(week, client_id);
}

fn copy_in_delivery(message: &Message) -> Option<LetterCopy> {
    Some((Letter::id_in(&message.payload)?, message.topic.clone()))
}

fn copy_in_receipt(message: &Message) -> Option<LetterCopy> {
    let event = serde_json::from_slice::<Value>(&message.payload).ok()?;
    let trace = event["user_properties"].as_array()?.iter().find(|pair| pair[0] == TRACE)?;
    Some((trace[1].as_str()?.parse().ok()?, event["topic"].as_str()?.into()))
}
