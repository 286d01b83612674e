use futures::FutureExt as _;
use rmqtt::router::Router as _;
use rmqtt::types::Id;

use super::network::{Network, Node, OPEN, eventually};

fn ids(network: &Network, filter: &str) -> Vec<Id> {
    network.table.relations.get(filter).iter().flat_map(|routes| routes.values()).map(|(id, _)| id.clone()).collect()
}

async fn route(network: &Network, filter: &str) -> Id {
    eventually("there is one route", async || ids(network, filter).len() == 1).await;
    ids(network, filter).remove(0)
}

async fn stops_forwarding(node: &Node, topic: &str) {
    eventually("the topic has no nodes", async || node.forwarding.nodes_for(topic).await.is_empty()).await;
}

#[tokio::test]
async fn an_announced_filter_takes_effect_without_a_leader() {
    let (network, one, two) = Network::pair().await;
    for n in 0..200 {
        two.subscribe(&format!("a/${n}/#")).await;
        assert_eq!(one.forwarding.nodes_for(&format!("a/${n}/x")).await, [2]);
    }
    stops_forwarding(&one, "b").await;
    eventually("the gauge counts them", async || two.cluster.member.metrics.unrouted.get() == 200).await;
    assert!(network.table.relations.is_empty());
    two.forwarding.add_filter("a/$7/#");
    assert!(two.forwarding.announced().now_or_never().is_some());
    two.set_leader();
    eventually("the table has them", async || network.table.relations.len() == 200).await;
    assert_eq!(one.forwarding.routes(Some("a/$7"), 9).await, [(2, "a/$7/#".into())]);
    assert_eq!(one.forwarding.routes(None, 9).await.len(), 9);
}

#[tokio::test]
async fn nothing_waits_for_a_drained_node_and_its_last_messages_still_arrive() {
    let (network, one, two) = Network::pair().await;
    stops_forwarding(&one, "late").await;
    network.allowance.send_replace(0);
    two.forwarding.add_filter("late");
    assert!(two.forwarding.send(1, vec![7]).await);

    one.cluster.report_drained().await;
    assert!(two.forwarding.announced().now_or_never().is_some());
    assert_eq!(one.forwarding.nodes_for("late").await, [2]);
    one.cluster.member.liveness.probe(2).await;
    assert!(two.forwarding.live_nodes().is_empty());
    eventually("the frame is dropped", async || two.cluster.links.waiting()[&1] == 0).await;

    network.allowance.send_replace(OPEN);
    assert!(one.forwarding.send(2, vec![8]).await);
    assert_eq!(two.received(1).await, [vec![8]]);
}

#[tokio::test]
async fn a_paused_or_disconnected_node_forwards_for_filters_it_has_missed() {
    let (network, one, two) = Network::pair().await;
    let paused = one.pause().await;
    two.subscribe("paused").await;
    assert_eq!(one.forwarding.nodes_for("paused").await, [2]);
    drop(paused);
    stops_forwarding(&one, "other").await;
    network.allowance.send_replace(0);
    two.subscribe("cut").await;
    assert_eq!(one.forwarding.nodes_for("cut").await, [2]);
    network.allowance.send_replace(OPEN);
    stops_forwarding(&one, "other").await;
    for topic in ["paused", "cut"] {
        assert_eq!(one.forwarding.nodes_for(topic).await, [2]);
    }
}

#[tokio::test]
async fn a_restarted_node_knows_all_filters_and_removes_its_old_routes() {
    let (network, one, two) = Network::pair().await;
    two.set_leader();
    two.subscribe("old").await;
    route(&network, "old").await;
    network.kill(two).await;
    // Several updates, with filters of the greatest length.
    (0..20).for_each(|n| one.forwarding.add_filter(&format!("{n:065535}")));
    let two = network.start(2).await;
    assert_eq!(two.forwarding.routes(None, 99).await.len(), 20);
    two.set_leader();
    stops_forwarding(&one, "old").await;
}

#[tokio::test]
async fn an_unused_filter_lingers_and_late_proposals_do_no_harm() {
    let (network, one, two) = Network::pair().await;
    two.set_leader();
    for filter in ["kept", "shared", "shared", "a"] {
        two.subscribe(filter).await;
    }
    let (kept, old) = (route(&network, "kept").await, route(&network, "a").await);
    for filter in ["kept", "shared", "a"] {
        two.forwarding.remove_filter(filter);
    }
    two.subscribe("kept").await;
    stops_forwarding(&one, "a").await;
    eventually("its route is removed", async || ids(&network, "a").is_empty()).await;
    assert_eq!((ids(&network, "kept"), ids(&network, "shared").len()), (vec![kept], 1));
    two.subscribe("a").await;
    let new = route(&network, "a").await;
    assert!(!network.table.remove("a", old.clone()).await.unwrap());
    network.table.add("a", old, Default::default()).await.unwrap();
    assert_eq!(route(&network, "a").await, new);
}

#[tokio::test]
async fn the_table_replaces_announcements_except_those_of_a_new_connection() {
    let network = Network::new().await;
    let two = network.start(2).await;
    two.subscribe("listed").await;
    let one = network.start(1).await;
    one.set_leader();
    two.set_leader();
    two.subscribe("later").await;
    route(&network, "later").await;
    eventually("only the table has the later filter", async || {
        let _paused = two.pause().await;
        let removed = ["listed", "later"].map(|filter| network.table.relations.remove(filter).unwrap());
        let announced = one.forwarding.routes(None, 9).await;
        for (filter, routes) in removed {
            network.table.relations.insert(filter, routes);
        }
        announced == [(2, "listed".into())]
    })
    .await;
    assert_eq!(one.forwarding.nodes_for("later").await, [2]);
    network.table.remove("later", route(&network, "later").await).await.unwrap();
    assert_eq!(route(&network, "later").await.node_id, 2, "the owner restores it");
}

#[tokio::test]
async fn routes_of_non_members_and_departed_nodes_are_removed() {
    let (network, one, two) = Network::pair().await;
    one.set_leader();
    two.set_leader();
    two.subscribe("a").await;
    let live = route(&network, "a").await;
    network.table.add("a", Id::from(9, "9/1/1".into()), Default::default()).await.unwrap();
    assert_eq!(route(&network, "a").await, live);
    two.cluster.leave();
    one.cluster.member.liveness.probe(2).await;
    network.kill(two).await;
    eventually("both are counted", async || one.cluster.member.metrics.routes_removed.get() == 2).await;
    assert!(network.table.relations.is_empty() && one.forwarding.live_nodes().is_empty());
}
