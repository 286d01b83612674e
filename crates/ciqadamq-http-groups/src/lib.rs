//! Delivers the messages of work queues to a backend as signed HTTP requests.
//!
//! Each filter of a group is a [`ciqadamq_broker::WorkQueue`]. The session state orders, retries and parks its messages,
//! so a reader stores nothing, and any node can take over.

mod addresses;
mod backend;
mod body;
mod credentials;
mod health;
mod metrics;
mod reader;
mod requests;
mod response;
mod settings;
mod signature;

use std::collections::BTreeMap;
use std::sync::Arc;

use ciqadamq_broker::Bridges;
use ciqadamq_core::watched;
use ciqadamq_secrets::Secrets;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::backend::Backend;
use self::metrics::Metrics;
use self::reader::Reader;
pub use self::settings::Settings;

/// The HTTP groups of this node. Dropping it cancels their readers.
pub struct HttpGroups {
    backends: BTreeMap<String, watch::Sender<Arc<Backend>>>,
    secrets: Arc<Secrets>,
    readers: JoinSet<()>,
}

impl HttpGroups {
    /// Configures the queues and starts their readers, which end when the bridges are drained. Call it before [`Bridges::start`].
    pub fn start(
        backends: Vec<Backend>,
        bridges: &Bridges,
        secrets: Arc<Secrets>,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let metrics = Metrics::register(registry)?;
        let mut groups = Self { backends: BTreeMap::new(), secrets, readers: JoinSet::new() };
        for backend in backends.into_iter().map(Arc::new) {
            let updates = watch::Sender::new(backend.clone());
            for filter in &backend.settings.filters {
                let reader = Reader::new(filter, updates.subscribe(), bridges, groups.secrets.clone(), &metrics);
                groups.readers.spawn(watched("the reader of an HTTP group", reader.run()));
            }
            groups.backends.insert(backend.settings.name.clone(), updates);
        }
        Ok(groups)
    }

    /// Applies new settings to the running groups, apart from their filters, and reads their secrets again.
    pub fn reload(&self, backends: Vec<Backend>) {
        for backend in backends {
            if let Some(updates) = self.backends.get(&backend.settings.name) {
                self.secrets.reread_webhook(&backend.settings.name);
                updates.send_replace(Arc::new(backend));
            }
        }
    }
}
