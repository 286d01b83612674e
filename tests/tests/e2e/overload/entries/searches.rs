//! A filter passes many Retained Messages, whether or not it matches them.

use ciqadamq_tests::mqtt::{Event, Packet, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Cluster, eventually};

use super::{
    LARGE, PATIENCE, SMALL, beside_a_chat, chat_site, device, dropped, expect_retained, retain, send_subscribe,
    subscribe, topic_of,
};

/// Filters that make a search visit every message, and match none.
fn vain_filters(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("fanout/+/x{number}")).collect()
}

#[test]
fn a_long_search_waits_for_its_users_rate_while_others_chat_and_subscribe() {
    // At this rate each filter takes four seconds.
    let broker = Broker::start(BrokerOptions::new().set("limits.publish_messages_per_sec", 1));
    let mut backend = retain(&broker, 2000);
    let throttled = || broker.rest.metric("ciqadamq_auth_throttled_total", &[]);
    let mut ann = device(&broker, &broker.user("ann"), true);
    for (userid, is_persistent) in [("eve", true), ("mallory", false)] {
        let user = broker.user(userid);
        let before = throttled();
        let mut phone = device(&broker, &user, is_persistent);
        send_subscribe(&mut phone, &vain_filters(500));
        eventually("the search waits", || (throttled() > before).then_some(()));
        // The ping passes a further SUBSCRIBE and a picture too.
        send_subscribe(&mut phone, &["fanout/other"]);
        phone.send_publish(&Publish::new("chatsync", vec![0; 300_000], 0));
        assert!(phone.ping());

        ann.subscribe(&["fanout/000000/#"]);
        expect_retained(&mut ann, 1);
        backend.publish_ok("fanout/000000/text", "hello", 1);
        ann.expect("fanout/000000/text", "hello");

        // A takeover ends the search, and no SUBACK has come before it.
        let _successor = device(&broker, &user, is_persistent);
        assert_eq!(phone.expect_closed(), Some(0x8E));
    }
}

#[test]
fn a_large_set_arrives_whole_and_ahead_of_newer_messages_from_another_node() {
    // The set is longer than a queue, and its search takes more than one entry.
    const RETAINED: usize = 5000;
    let cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    let mut backend = retain(&cluster[1], RETAINED);
    let ann = cluster[2].user("ann");
    for is_persistent in [true, false] {
        let mut phone = device(&cluster[2], &ann, is_persistent);
        subscribe(&mut phone, &["fanout/+/none", "fanout/+/state"]);
        for qos in [0, 1] {
            backend.publish(&Publish::new("fanout/newer/state", qos.to_string(), qos));
        }
        expect_retained(&mut phone, RETAINED);
        let mut newer = [phone.message().text(), phone.message().text()];
        newer.sort();
        assert_eq!(newer, ["0", "1"]);
    }
    assert!(cluster.nodes().iter().all(|node| dropped(node) == 0));
}

#[test]
fn a_persistent_session_has_its_retained_messages_at_suback_whatever_happens_afterwards() {
    const RETAINED: usize = 20_000;
    let broker = Broker::start_default();
    let mut backend = retain(&broker, RETAINED);
    // The replays of these sessions take turns with that of the phone.
    let mut others: Vec<_> = (0..10).map(|number| device(&broker, &broker.user(&format!("u{number}")), true)).collect();
    let ann = broker.user("ann");
    let mut phone = device(&broker, &ann, true);
    phone.auto_ack = false;
    others.iter_mut().for_each(|other| send_subscribe(other, &vain_filters(1)));
    subscribe(&mut phone, &["fanout/#"]);
    phone.cut();
    broker.rest.wait_offline("ann-true");

    let changes = (RETAINED - 3000..RETAINED).map(|number| Publish::new(topic_of(number), "new", 0).retained());
    changes.for_each(|change| _ = backend.send_publish(&change));
    backend.publish_ok("elsewhere", "the changes are stored", 1);
    expect_retained(&mut device(&broker, &ann, true), RETAINED);
    assert_eq!(dropped(&broker), 0);
}

#[test]
fn a_match_behind_many_other_topics_is_found() {
    const RETAINED: usize = 3000;
    let broker = Broker::start_default();
    let mut backend = retain(&broker, RETAINED);
    let topic = topic_of(RETAINED).replace("state", "rare");
    backend.publish_burst([Publish::new(&topic, "found", 1).retained()]);
    let ann = broker.user("ann");
    for is_persistent in [true, false] {
        let mut phone = device(&broker, &ann, is_persistent);
        // The second time, the session has the subscription already.
        for _ in 0..2 {
            phone.subscribe(&["fanout/+/rare"]);
            assert!(phone.expect(&topic, "found").retain);
        }
    }
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_chat_goes_on_beside_a_hundred_vain_searches() {
    for (memory, retained) in [(SMALL, 20_000), (LARGE, 100_000)] {
        let cgroup = Cgroup::with_memory(memory);
        let broker = Broker::start(chat_site(&cgroup, memory));
        search_in_vain(&broker, &broker, retained, 100);
        assert_eq!(cgroup.kills(), 0);
    }
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_cluster_chats_beside_two_hundred_vain_searches() {
    let cgroups = [LARGE; 3].map(Cgroup::with_memory);
    let cluster = Cluster::start_lean(3, |node| chat_site(&cgroups[usize::from(node) - 1], LARGE));
    search_in_vain(&cluster[1], &cluster[2], 100_000, 200);
    assert!(cgroups.iter().all(|cgroup| cgroup.kills() == 0));
}

/// Lets a persistent and then a clean session search on one node, beside a chat on another or the same.
fn search_in_vain(searched: &Broker, chatting: &Broker, retained: usize, filters: usize) {
    let mut backend = retain(searched, retained);
    let eve = searched.user("eve");
    for is_persistent in [true, false] {
        let mut phone = device(searched, &eve, is_persistent);
        let what = format!("{filters} vain searches through {retained} messages, persistent: {is_persistent}");
        beside_a_chat(chatting, &what, || {
            subscribe(&mut phone, &vain_filters(filters));
            // This message waits for all searches of the session.
            backend.publish_ok("fanout/last/x0", "end", 1);
            let last = phone.next(PATIENCE);
            assert!(matches!(&last, Event::Packet(Packet::Publish(message)) if message.text() == "end"), "{last:?}");
        });
    }
}
