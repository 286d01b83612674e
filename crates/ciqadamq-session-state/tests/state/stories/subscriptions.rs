//! Matching, options, groups, subscriber limits and Retained Messages.

use ciqadamq_core::{filter_matches, is_valid_filter};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::*;

fn subscribe(filter: &str, options: Options) -> Request {
    Request::Subscribe(Subscription { options, ..subscription(filter, Q0) })
}

#[test]
fn both_indexes_agree_with_a_plain_comparison() {
    // `-` sorts before the separator and `0` after it.
    const LEVELS: [&str; 9] = ["", "a", "a-", "a0", "é", "$s", "+", "+", "#"];
    for seed in 0..10 {
        let (mut rng, mut cluster) = (SmallRng::seed_from_u64(seed), Cluster::new(1));
        let [topics, filters] = [&LEVELS[..6], &LEVELS].map(|levels| {
            let mut name =
                || (0..rng.random_range(1..5)).map(|_| *levels.choose(&mut rng).unwrap()).collect::<Vec<_>>();
            let names = (0..80).map(|_| name().join("/")).filter(|name| is_valid_filter(name).is_ok());
            names.collect::<std::collections::BTreeSet<_>>()
        });
        let client = cluster.connect(0, persistent("c")).unwrap();
        for (filter, number) in filters.iter().zip(1_u32..) {
            cluster
                .request(client, subscribe(filter, Options { id: number.try_into().ok(), ..Options::default() }))
                .unwrap();
        }
        for topic in &topics {
            let recipients = cluster.head.state.route(topic, "").recipients;
            let mut found: Vec<_> = recipients.into_iter().flat_map(|to| to.subscription_ids).collect();
            found.sort_unstable();
            let expected = filters.iter().zip(1..).filter(|(filter, _)| filter_matches(filter, topic));
            assert_eq!(found, expected.map(|(_, number)| number).collect::<Vec<u32>>(), "seed {seed}: {topic}");
        }
        cluster.connect(0, clean("c")).unwrap();
        topics.iter().for_each(|topic| assert!(cluster.publish(retained(topic, "")).is_ok()));
        for filter in &filters {
            let found: Vec<_> = cluster.head.state.retained(filter, 0).map(|(topic, _)| topic).collect();
            let expected: Vec<_> = topics.iter().filter(|topic| filter_matches(filter, topic)).collect();
            assert_eq!(found, expected, "seed {seed}: {filter}");
        }
    }
}

#[test]
fn the_deepest_topic_matches_and_invalid_names_are_refused() {
    let mut cluster = Cluster::new(1);
    let client = cluster.subscriber(0, persistent("c"), &"+/".repeat(32_767));
    assert_eq!(cluster.publish(message(&"a/".repeat(32_767), Q1, "")), Ok(Reply::Published(1)));
    assert_eq!(cluster.publish(message("a/#", Q1, "")), Err(Refusal::Invalid));
    for filter in ["#/a", "$share/w/t"] {
        let request = subscribe(filter, Options { no_local: true, ..Options::default() });
        assert_eq!(cluster.request(client, request), Err(Refusal::Invalid));
    }
}

#[test]
fn overlapping_filters_give_one_copy_in_mqtt_5_and_one_each_in_mqtt_3() {
    for (is_v5, expected) in [(true, &["m q1 #1 s1 s2"][..]), (false, &["m q0 s1", "m q1 #2 s2"])] {
        let mut cluster = Cluster::new(1);
        let client = cluster.connect(0, persistent("c")).unwrap();
        for (filter, qos, id) in [("#", Q0, 1), ("t", Q1, 2)] {
            let options = Options { qos, is_v5, id: id.try_into().ok(), ..Options::default() };
            cluster.request(client, subscribe(filter, options)).unwrap();
        }
        cluster.publish(message("t", Q2, "m")).unwrap();
        assert_eq!(cluster.packets(client), expected);
    }
}

#[test]
fn no_local_and_retain_as_published_apply() {
    let mut cluster = Cluster::new(1);
    let client = cluster.connect(0, persistent("c")).unwrap();
    let options = Options { no_local: true, retain_as_published: true, ..Options::default() };
    cluster.request(client, subscribe("t", options)).unwrap();
    cluster.publish(Message { publisher: "c".into(), ..retained("t", "own") }).unwrap();
    cluster.publish(retained("t", "other")).unwrap();
    assert_eq!(cluster.packets(client), ["other q0 retain"]);
}

#[test]
fn each_group_on_a_filter_gets_a_copy_in_the_order_of_publication() {
    let mut cluster = Cluster::new(1);
    let client = cluster.subscriber(0, Attach { window: id(1), ..persistent("c") }, "t");
    for filter in ["$share/a/t", "$share/b/t"] {
        cluster.request(client, Request::Subscribe(subscription(filter, Q1))).unwrap();
    }
    cluster.publish_numbers("t", Q1, 2);
    assert_eq!(cluster.drain(client), ["0", "0", "0", "1", "1", "1"]);
    cluster.request(client, Request::Unsubscribe(subscription("$share/a/t", Q1).key)).unwrap();
    let (state, remaining) = (&cluster.head.state, subscription("$share/b/t", Q1).key);
    assert_eq!(state.route("t", "").shares, [state.share(&remaining).unwrap()]);
    assert_eq!(state.online_members(state.share(&remaining).unwrap()).count(), 1);
}

#[test]
fn a_group_without_members_keeps_its_work_for_two_seconds() {
    for (millis, kept) in [(1999, 3), (2000, 0)] {
        let mut cluster = Cluster::new(1);
        let worker = cluster.subscriber(0, Attach { window: id(2), ..clean("w") }, "$share/w/t");
        cluster.publish_numbers("t", Q1, 3);
        cluster.detach(worker, LOST);
        cluster.advance(millis);
        let worker = cluster.subscriber(0, clean("w"), "$share/w/t");
        assert_eq!(cluster.drain(worker), numbers(kept));
        assert_eq!(cluster.dropped(DropReason::Ended).len(), 3 - kept);
    }
}

#[test]
fn simultaneous_subscribers_on_different_nodes_stay_within_the_limit() {
    for (filter, limit) in [("$exclusive/t", 1), ("$limit/2/t", 2)] {
        let (mut cluster, request) = (Cluster::new(3), Request::Subscribe(subscription(filter, Q1)));
        let clients = [0, 1, 2].map(|node| cluster.connect(node, clean(&node.to_string())).unwrap());
        let sent = clients.map(|it| (it.node, cluster.replicas[it.node].node.request(it.id, request.clone()).unwrap()));
        assert_eq!(sent.iter().filter(|(node, sequence)| cluster.reply(*node, *sequence).is_ok()).count(), limit);
        assert_eq!(cluster.request(clients[0], request.clone()), Ok(Reply::Existed(true)));
        assert_eq!(cluster.publish(message("t", Q1, "")), Ok(Reply::Published(0)), "clean traffic bypasses the log");
        cluster.mark_down(0);
        assert_eq!(cluster.request(clients[2], request), Ok(Reply::Existed(false)));
    }
}

#[test]
fn retained_messages_precede_later_ones_and_follow_retain_handling() {
    use RetainHandling::{Always, IfNew, Never};
    let mut cluster = Cluster::new(1);
    cluster.publish(retained("t", "old")).unwrap();
    let client = cluster.subscriber(0, persistent("c"), "t");
    cluster.publish(retained("t", "new")).unwrap();
    assert_eq!(cluster.packets(client), ["old q1 #1 retain", "new q1 #2"]);
    for (filter, retain_handling, count) in
        [("t", Always, 1), ("t", IfNew, 0), ("+", IfNew, 1), ("#", Never, 0), ("$share/w/t", Always, 0)]
    {
        cluster.request(client, subscribe(filter, Options { retain_handling, ..Options::default() })).unwrap();
        assert_eq!(cluster.packets(client), vec!["new q0 retain"; count], "{filter}");
    }
}

#[test]
fn a_replay_may_exceed_the_queue_limit_only_once() {
    let mut cluster = Cluster { limits: Limits { queue_messages: 2, ..LIMITS }, ..Cluster::new(1) };
    numbers(5).iter().for_each(|text| assert!(cluster.publish(retained(text, text)).is_ok()));
    let client = cluster.subscriber(0, Attach { window: id(1), ..persistent("c") }, "#");
    cluster.request(client, Request::Subscribe(subscription("#", Q1))).unwrap();
    assert_eq!(cluster.drain(client), numbers(5));
    assert_eq!(cluster.dropped(DropReason::QueueFull).len(), 5);
}

#[test]
fn clearing_and_expiry_free_a_users_retained_quota() {
    let mut cluster = Cluster { limits: Limits { retained_per_user: 1, ..LIMITS }, ..Cluster::new(1) };
    cluster.publish(retained("a", "first")).unwrap();
    cluster.publish(retained("a", "replaced")).unwrap();
    assert_eq!(cluster.publish(retained("b", "")), Err(Refusal::TooManyRetained));
    cluster.publish(Message { retain: Retain::Clear, ..message("a", Q0, "") }).unwrap();
    cluster.publish(retained("b", "expires")).unwrap();
    cluster.advance(60_000);
    cluster.publish(retained("c", "last")).unwrap();
    assert_eq!(cluster.head.payloads.values().collect::<Vec<_>>(), ["last"]);
}
