//! The secrets of HTTP groups: the keys that sign their requests, and their extra headers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Secret, watched};
use tokio::task::JoinHandle;

use super::{Secrets, announce, warn_if_missing};
use crate::headers::{self, ConfiguredHeaders, Header};
use crate::id::SecretId;
use crate::slot::{Before, First, Slot};
use crate::source::Source;
use crate::start::{Origin, Resolved, resolve_named};
use crate::value;

/// The source's headers for one group, and the task that polls them.
pub(super) struct FollowedHeaders {
    slot: Arc<Slot>,
    pub(super) task: JoinHandle<()>,
}

impl Secrets {
    /// The keys that sign the requests of an HTTP group: the one or two current ones, and the previous ones during the
    /// overlap. Each appears once.
    pub fn webhook_keys(&self, name: &str) -> Vec<Secret> {
        let id = SecretId::Webhook(name.into());
        let mut secrets = Vec::from_iter(self.value_of(&id));
        if let Some(Before::Value(previous)) = self.slot(&id).and_then(|slot| slot.before()) {
            secrets.push(previous);
        }
        let mut keys: Vec<Secret> = Vec::new();
        for key in secrets.iter().filter_map(value::webhook_keys).flatten() {
            if !keys.iter().any(|earlier| earlier.expose() == key.expose()) {
                keys.push(key);
            }
        }
        keys
    }

    /// The extra headers of an HTTP group. `None` if it needs some and has none.
    pub fn webhook_headers(&self, name: &str, configured: &ConfiguredHeaders) -> Option<Vec<Header>> {
        if !configured.are_needed() {
            return Some(Vec::new());
        }
        let stored = self.headers.lock().get(name).and_then(|followed| followed.slot.current());
        headers::parse(stored.as_ref().or(configured.fallback())?).ok()
    }

    /// Reads the secret and the headers of an HTTP group before their next poll. It does not wait for the result.
    pub fn reread_webhook(&self, name: &str) {
        if let Some(slot) = self.slot(&SecretId::Webhook(name.into())) {
            slot.request_read();
        }
        if let Some(followed) = self.headers.lock().get(name) {
            followed.slot.request_read();
        }
    }

    /// Starts or ends the polling of these groups' headers, and leaves other groups as they are. It waits for one attempt
    /// to read the new ones. Call it at each reload, one call at a time.
    pub async fn follow_webhook_headers(&self, groups: &BTreeMap<String, ConfiguredHeaders>) {
        let Some(source) = &self.source else { return };
        let mut new = SecretId::of_headers(groups);
        new.retain(|id, _| !self.headers.lock().values().any(|followed| followed.slot.name() == id));
        for (id, resolved) in resolve_named(Some(source), new, &self.metrics).await {
            warn_if_missing(&**source, &id, &resolved);
            if let SecretId::WebhookHeaders(name) = &id {
                let followed = self.follow(source.clone(), id.clone(), resolved);
                self.headers.lock().insert(name.to_string(), followed);
            }
        }
        for (name, _) in groups.iter().filter(|(_, configured)| !configured.are_needed()) {
            let removed = self.headers.lock().remove(name);
            if let Some(FollowedHeaders { slot, task }) = removed {
                task.abort();
                // A read that is just ending could report its failure again. The result only confirms the abort.
                let _ = task.await;
                slot.clear_trouble();
            }
        }
    }

    /// The slot holds no fallback, because a reload can change that.
    fn follow(&self, source: Arc<dyn Source>, id: SecretId, resolved: Resolved) -> FollowedHeaders {
        let (first, error) = match resolved {
            Resolved::Value(text, Origin::Source { .. }) => (First::Source(text), None),
            Resolved::Value(_, Origin::Configured) | Resolved::Absent => (First::Absent, None),
            Resolved::Value(_, Origin::Substitute(error)) | Resolved::Unknown(error) => (First::Unknown, Some(error)),
        };
        self.metrics.show(&id);
        let trouble = announce(self.troubles.clone(), self.health.clone());
        let slot = Slot::new(id, source, Duration::ZERO, first, self.metrics.clone(), trouble, Arc::default());
        if let Some(error) = error {
            slot.failed_at_start(&error);
        }
        let slot = Arc::new(slot);
        let task = tokio::spawn(watched("the refresh of a secret", slot.clone().run()));
        FollowedHeaders { slot, task }
    }
}
