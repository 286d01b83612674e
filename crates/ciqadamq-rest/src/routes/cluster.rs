//! `GET /api/v1/cluster`: asks every node for its state.

use std::time::Duration;

use ciqadamq_api::{ClusterNode, ClusterView, NodeState};
use ciqadamq_core::{Lane, NodeId, PeerError, Peers};
use futures::future::{join, join_all};
use salvo::Depot;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::reply::{Answer, Reply};
use crate::state::{SERVICE, Said};

/// The timeout for one node. All are asked concurrently, so it also limits the whole request.
const ANSWER: Duration = Duration::from_secs(1);

/// The cluster as seen from here
///
/// Every node that this one knows is asked how it is, all at once, and has a second to answer. One that does not is listed
/// with `reachable: false` and the reason.
#[endpoint(
    operation_id = "show_cluster", tags("node"),
    responses((status_code = 200, description = "nodes", body = ClusterView))
)]
pub(crate) async fn show_cluster(depot: &mut Depot) -> Answer {
    Reply::json(&view(Call::of(depot)?).await)
}

pub(crate) async fn view(call: &Call) -> ClusterView {
    let app = &call.app;
    let peers = &*app.deps.peers;
    let others = join_all(peers.others().into_iter().map(|node| ask(peers, node)));
    let (Said { id: node, state }, mut nodes) = join(app.this.say(), others).await;
    nodes.push(ClusterNode { id: node, url: None, reachable: true, error: None, state: Some(state) });
    nodes.sort_by_key(|node| node.id);
    ClusterView { node, nodes }
}

async fn ask(peers: &dyn Peers, node: NodeId) -> ClusterNode {
    let (reachable, said) = match peers.call(node, SERVICE, Lane::Common, Vec::new(), ANSWER).await {
        Ok(body) => (true, read(node, &body)),
        Err(error) => (answered(&error), Err(error.to_string())),
    };
    let (state, error) = match said {
        Ok(state) => (Some(state), None),
        Err(error) => (None, Some(error)),
    };
    ClusterNode { id: node, url: peers.url(node), reachable, error, state }
}

fn read(node: NodeId, body: &[u8]) -> Result<NodeState, String> {
    match serde_json::from_slice::<Said>(body) {
        Ok(said) if said.id == node => Ok(said.state),
        Ok(said) => Err(format!("node {} responds at this address; correct cluster.node_api_addrs", said.id)),
        Err(_) => Err("this version cannot parse the node's response".into()),
    }
}

/// Whether the error is a response from the node, which shows that it is reachable.
fn answered(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused(_) | PeerError::Unavailable(_))
}
