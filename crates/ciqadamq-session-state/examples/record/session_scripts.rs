//! Scripted logs that cross the limits of sessions, groups, streams and the store.

use ciqadamq_session_state::{
    Ack, Affinity, Change, Delay, DeliveryPolicy, DiscardCause, Limits, Message, Operation, Overflow, PACKET_IDS, QoS,
    Record, Refusal, Request, Retain, SubscriptionKey,
};

use crate::history::{History, NODES, UNLIMITED};
use crate::script::{BACKEND, message, names, owner};

/// The number of messages that [`retain_for_packet_ids`] retains.
const RETAINED: usize = 200;

/// One message needs the room of more copies than it may drop. The second attempt drops the rest.
pub fn many_drops(log: &mut History) {
    const DROPS_MAX: usize = 50_000;
    const STORE_BYTES: u32 = 10_000_000;
    log.change_settings(|policy| policy.overflow = Overflow::DropOldest);
    log.add_offline(&["last"], "large", None);
    log.add_offline(&names("d", 100), "all", None);
    log.publish_times(DROPS_MAX / 100 + 2, &message("all", 10));
    log.commit();

    log.limits.store_bytes = STORE_BYTES.into();
    log.publish_times(1, &Message { qos: QoS::AtMostOnce, ..message("large", STORE_BYTES) });
    log.commit();
    assert_eq!((log.dropped(), log.refused(Refusal::StoreFull)), (DROPS_MAX, 1));
    log.publish_times(1, &message("large", STORE_BYTES));
    log.commit();
    assert_eq!((log.dropped(), log.session_of("last").queued()), (200, 1));
}

/// Two streams have more readers than one turn serves. Then all nodes fail, and the sessions lose messages and expire.
pub fn crowd_of_readers(log: &mut History) {
    const ROUND_STEP: usize = 256;
    let readers = names("d", ROUND_STEP + 20);
    log.add_offline(&[BACKEND], "$events/#", Some("g"));
    log.log_in(&readers, 3);
    for reader in &readers {
        log.add_subscription(reader, "one", None);
        log.add_subscription(reader, "two", None);
    }
    // From version 5 on, serving a reader with many subscriptions takes more of the budget.
    names("own/", 20).iter().for_each(|filter| log.add_subscription("d0", filter, None));
    log.change_settings(|policy| policy.work_per_entry = 600);
    assert_eq!(log.state.matches("one", "").readers, readers.len());
    for _ in 0..4 {
        log.publish_times(1, &message("one", 10));
        log.publish_times(1, &message("two", 10));
    }
    assert!(log.wait(0) > 1, "one entry has served all readers");

    for node in 1..=NODES {
        log.changes.push(Record::NodeDown(log.process(node)).into());
    }
    assert!(log.wait(0) > 1, "one entry has taken all sessions offline");
    log.limits = Limits { queue_messages: 2, ..UNLIMITED };
    log.change_settings(|policy| policy.work_per_entry = 200);
    log.publish_times(3, &Message { expiry_secs: 1, ..message("one", 10) });
    log.wait(0);
    log.wait(2000);
    assert!(log.wait(600_000) > 1, "one entry has ended all sessions");
}

/// The searches for the events of dropped messages pass so many other events that they spend the entry's budget.
pub fn long_event_searches(log: &mut History) {
    const MESSAGES_PER_SEARCH_STEP: usize = 4096;
    const BUDGET: u32 = 3;
    log.add_offline(&[BACKEND], "$events/offline/+", Some("g"));
    log.add_offline(&names("d", 100), "all", None);
    log.add_offline(&["full"], "own", None);
    log.limits.queue_messages = 50;
    log.publish_times(MESSAGES_PER_SEARCH_STEP / 100 + 1, &message("all", 10));
    log.change_settings(|policy| policy.work_per_entry = BUDGET);
    log.publish_times(60, &message("own", 10));
    log.commit();
    assert_eq!(log.discarded(DiscardCause::MessageDropped), u64::from(BUDGET));
}

/// Groups that are longer than the budget expire, are purged, and end. Their messages then leave the sender's quota.
pub fn long_groups(log: &mut History) {
    log.add_offline(&[BACKEND], "in", Some("g"));
    log.log_in(&["user"], 10);
    log.change_settings(|policy| policy.work_per_entry = 5);
    let fill = |log: &mut History, expiry_secs| {
        let input = Message { expiry_secs, publisher: "user".into(), ..message("in", 10) };
        (0..200).for_each(|_| log.ask("user", Request::Publish(Box::new(input.clone()), None)));
        log.commit();
        assert_eq!(log.state.queued_in_groups(), 200);
    };
    let has_budget = log.version >= 5;

    fill(log, 1);
    assert_eq!(log.wait(60_000) > 10, has_budget);
    if log.version >= 4 {
        fill(log, u32::MAX);
        log.operate(Operation::PurgeGroup(SubscriptionKey { filter: "in".into(), share: Some("g".into()) }));
        assert_eq!(log.wait(0) > 1, has_budget);
    }
    fill(log, u32::MAX);
    log.ask(BACKEND, Request::End { publish_will: false });
    log.commit();
    assert_eq!(log.wait(3000) > 10, has_budget);
    assert_eq!(log.state.usage().messages, 0);
}

/// A group pins so many keys to its members that it removes the outdated pins.
pub fn many_affinity_keys(log: &mut History) {
    const PRUNED_MIN: usize = 64;
    let policy = DeliveryPolicy { affinity: Some(Affinity::Topic), ..DeliveryPolicy::default() };
    log.changes.push(Change::ConfigureDelivery(policy));
    let members = names("m", 2);
    log.log_in(&members, 1000);
    members.iter().for_each(|member| log.add_subscription(member, "in/#", Some("g")));
    for topics in names("in/", 4 * PRUNED_MIN).chunks(PRUNED_MIN - 10) {
        topics.iter().for_each(|topic| log.publish_times(1, &message(topic, 10)));
        log.commit();
        // The other member keeps its pins.
        let sent = log.session_of("m0").in_flight();
        let acks = sent.map(|(packet_id, _)| (u64::from(packet_id.get()) - 1, Ack::Settled)).collect();
        log.ask("m0", Request::Acknowledge(acks));
    }
    log.commit();
    assert!(log.session_of("m1").in_flight().len() > PRUNED_MIN);
}

/// A session uses all its Packet Identifiers, and starts again at 1.
pub fn wrapping_packet_ids(log: &mut History) {
    retain_for_packet_ids(log);
    log.log_in(&["device"], u16::MAX);
    let packet_ids = pass_the_last_packet_id(log);
    assert!(packet_ids.windows(2).any(|pair| pair == [PACKET_IDS, 1]));
    let around_the_end = u64::from(PACKET_IDS) - 10..u64::from(PACKET_IDS) + 10;
    log.ask("device", Request::Acknowledge(around_the_end.map(|position| (position, Ack::Settled)).collect()));
    log.log_in(&["device"], 10);
}

/// A session skips the Packet Identifier of an exchange that its client never finishes.
pub fn held_packet_id(log: &mut History) {
    let packet_ids = hold_the_first_packet_id(log);
    assert!(packet_ids.windows(2).any(|pair| pair == [PACKET_IDS, 2]));
}

/// Under version 8, that session waits for the identifier. It goes on at the upgrade.
pub fn held_packet_id_at_the_upgrade(log: &mut History) {
    let version = std::mem::replace(log, History::scripted(8)).version;
    assert_eq!(hold_the_first_packet_id(log).last(), Some(&PACKET_IDS));
    log.version = version;
    log.commit();
    assert!(packet_ids_in_flight(log).contains(&2));
}

fn hold_the_first_packet_id(log: &mut History) -> Vec<u16> {
    retain_for_packet_ids(log);
    log.log_in(&["device"], u16::MAX);
    log.add_subscription("device", "held", None);
    log.publish_times(1, &message("held", 1));
    pass_the_last_packet_id(log)
}

/// Retained Messages use up Packet Identifiers with few changes, which keeps a log short.
fn retain_for_packet_ids(log: &mut History) {
    let retain = Retain::Set { expiry_secs: u32::MAX, owner: None };
    for topic in names("r/", RETAINED) {
        log.publish_times(1, &Message { qos: QoS::AtMostOnce, retain: retain.clone(), ..message(&topic, 1) });
    }
}

/// Sends the device more messages than it has Packet Identifiers, and returns the identifiers that are then in flight.
fn pass_the_last_packet_id(log: &mut History) -> Vec<u16> {
    // Each subscription gets all Retained Messages, and the end of the connection settles those at QoS 0.
    (0..usize::from(PACKET_IDS) / RETAINED).for_each(|_| log.add_subscription("device", "r/#", None));
    log.log_out("device");
    log.commit();

    log.log_in(&["device"], u16::MAX);
    log.publish_times(RETAINED, &message("r/0", 1));
    log.commit();
    packet_ids_in_flight(log)
}

fn packet_ids_in_flight(log: &History) -> Vec<u16> {
    log.session_of("device").in_flight().map(|(packet_id, _)| packet_id.get()).collect()
}

/// Tests the store's limits with the sources of messages that seldom reach them in a random log.
pub fn full_store(log: &mut History) {
    let retained = |topic: &str, user: &str| {
        let retain = Retain::Set { expiry_secs: u32::MAX, owner: Some(owner(user)) };
        Message { retain, ..message(topic, 100) }
    };
    log.log_in(&["user", "slow", BACKEND], 1);

    // A user who has all the Retained Messages that it may have gets no more by delaying one.
    log.limits.retained_per_user = 1;
    log.publish_times(1, &retained("r/first", "user"));
    let publisher = Some((log.handle_of("user"), None));
    log.operate(Operation::Delay(Box::new(Delay { message: retained("r/late", "user"), secs: 1, publisher })));
    log.commit();
    log.now += 1000;
    let (delayed, _) = log.state.delayed_after(None).next().expect("the message is stored");
    log.operate(Operation::PublishDelayed(delayed, Some(Box::new(retained("r/late", "user")))));
    log.commit();
    assert!(log.state.retained_at("r/late").is_none());

    // A new subscription gets no copies of Retained Messages from a store that is over its limit.
    log.limits = UNLIMITED;
    names("r/", 20).iter().for_each(|topic| log.publish_times(1, &retained(topic, "user")));
    log.commit();
    log.limits.store_bytes = 2000;
    log.add_subscription("slow", "r/#", None);
    log.commit();
    assert_eq!(log.dropped(), 21);

    // A group whose connected member is slow cannot use the reserve for online recipients.
    log.limits = Limits { store_messages: 60, ..UNLIMITED };
    log.add_subscription(BACKEND, "in", Some("g"));
    names("s/", 28).iter().for_each(|topic| log.publish_times(1, &retained(topic, topic)));
    (0..30).for_each(|_| log.ask("user", Request::Publish(Box::new(message("in", 10)), None)));
    log.commit();
    assert_eq!(log.state.usage().messages, 60);
}

/// Ever smaller Retained Messages for one subscriber meet the store's limit. The first that fits shows what they cost.
pub fn largest_retained_message(log: &mut History) {
    const STORE_BYTES: u32 = 2000;
    const BEYOND_RESERVES: u32 = 2500;
    log.add_offline(&["device"], "r/a", None);
    log.limits.store_bytes = STORE_BYTES.into();
    let fitting = (1..=BEYOND_RESERVES).rev().step_by(16).find(|size| {
        let retain = Retain::Set { expiry_secs: u32::MAX, owner: None };
        log.publish_times(1, &Message { retain, ..message("r/a", *size) });
        log.commit();
        log.state.retained_at("r/a").is_some()
    });
    assert!(fitting.is_some_and(|size| size < BEYOND_RESERVES));
}
