//! The client for calls to other nodes, and the tokens with which the nodes authenticate.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_config::{Config, SecretsProvider, settings};
use ciqadamq_core::{ClusterPart as _, NodeId};
use ciqadamq_peers::{HttpPeers, Rotation};
use ciqadamq_secrets::Secrets;
use ciqadamq_user_store::ReplicatedUsers;

/// `None` unless the node has others to wait for, and a token that can change with an overlap.
pub(super) fn rotation(config: &Config, secrets: &Arc<Secrets>) -> Option<Arc<Rotation>> {
    let overlap = Duration::from_secs(config.api.token_overlap_secs.into());
    let rotates = config.secrets.provider() != SecretsProvider::Environment;
    let open = || Arc::new(Rotation::open(settings::credentials(secrets), overlap, config.db.token_hashes_file()));
    (config.cluster.enabled && rotates && !overlap.is_zero()).then(open)
}

/// Reads the voters and learners of the user directory, without keeping it open.
pub(super) fn members(users: &Arc<ReplicatedUsers>) -> impl Fn() -> Vec<NodeId> + Send + use<> {
    let users = Arc::downgrade(users);
    move || {
        users.upgrade().map(|users| users.raft()).map(|raft| [raft.voters, raft.learners].concat()).unwrap_or_default()
    }
}

pub(super) fn client(
    config: &Config,
    secrets: &Arc<Secrets>,
    rotation: Option<Arc<Rotation>>,
) -> anyhow::Result<Arc<HttpPeers>> {
    let mut settings = settings::peers(config, secrets)?;
    if let Some(rotation) = rotation {
        settings.credentials = Arc::new(move || rotation.known());
    }
    Ok(Arc::new(HttpPeers::new(settings)?))
}
