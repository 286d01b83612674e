//! With the real `rmqtt-cluster-raft`.

use std::sync::Arc;

use ciqadamq_core::NodeId;

use super::fakes::Inbox;
use super::network::{Network, eventually};
use crate::Cluster;

async fn join(network: &Network, node: NodeId) -> Arc<Cluster> {
    let (cluster, [port, raft]) = (network.cluster(node).await, network.addrs(node));
    cluster.listen(port, raft).await.unwrap();
    start(&cluster).await;
    cluster
}

/// Starts the plugin on a node that listens.
pub async fn start(cluster: &Arc<Cluster>) {
    cluster.form(async {}).await.unwrap();
    rmqtt_cluster_raft::register(&cluster.member.scx, true, true).await.unwrap();
    crate::register(&cluster.member.scx, cluster.clone()).await.unwrap();
    cluster.works().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plugin_replicates_routes_and_their_removal() {
    let network = Network::new().await;
    let (one, two) = tokio::join!(join(&network, 1), join(&network, 2));
    let forwarding = two.take_routing().await;
    two.start_forwarding(Arc::<Inbox>::default()).await;
    let replica = one.member.scx.extends.router().await;
    (0..300).for_each(|n| forwarding.add_filter(&format!("a/${n}/#")));
    eventually("they are added", async || replica.relations().len() == 300).await;
    assert!(two.member.scx.extends.router().await.relations().is_empty());
    (1..300).for_each(|n| forwarding.remove_filter(&format!("a/${n}/#")));
    eventually("they are removed", async || replica.relations().len() == 1).await;
}
