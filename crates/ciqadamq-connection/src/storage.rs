//! A session's place in the store.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_store::engine::codec::{Decoder, decode_options, encode_options};
use ciqadamq_session_store::{Commit, Refusal, Seq, SessionNo, Store};
use rmqtt::types::{SharedGroup, Subscribe};
use tokio::time::timeout;

use crate::message::{Delivery, Message};
use crate::session::Session;

/// The longest wait for the disk.
pub(crate) const COMMIT_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) store: Arc<Store>,
    pub(crate) no: SessionNo,
}

impl Stored {
    pub(crate) fn subscribe(&self, subscription: &Subscribe) -> anyhow::Result<Commit> {
        let key = self.key(&subscription.topic_filter, subscription.opts.shared_group());
        Ok(self.store.subscribe(self.no, &key, &encode_options(&subscription.opts)?))
    }

    pub(crate) fn unsubscribe(&self, filter: &str, group: Option<&SharedGroup>) -> Commit {
        self.store.unsubscribe(self.no, &self.key(filter, group))
    }

    /// A subscription is stored under its bare filter, with its group in the options. If another subscription of the
    /// session has that key, it is stored under `$share/group/filter`, where an empty group means "not shared".
    fn key(&self, filter: &str, group: Option<&SharedGroup>) -> String {
        let qualified = format!("$share/{}/{filter}", group.map_or("", |group| group));
        let options = |key: &str| decode_options(&self.store.subscription(self.no, key)?);
        let is_taken = options(filter).is_some_and(|other| other.shared_group() != group);
        if is_taken || options(&qualified).is_some() { qualified } else { filter.to_owned() }
    }
}

impl Session {
    /// Removes a delivery from the store. A crash may undo this, which repeats the message.
    pub(crate) fn forget(&self, delivery: &Delivery) {
        if let (Some(stored), Some(seq)) = (&self.stored, delivery.seq) {
            stored.store.dequeue(stored.no, seq);
        }
    }

    /// Reads the content of deliveries that are on disk only. What the store cannot read stays `None`.
    pub(crate) async fn load(&self, mut deliveries: Vec<&mut Delivery>) {
        deliveries.retain(|delivery| delivery.message.is_none());
        let Some(Stored { store, no }) = self.stored.clone().filter(|_| !deliveries.is_empty()) else { return };
        let positions: Vec<Option<Seq>> = deliveries.iter().map(|delivery| delivery.seq).collect();
        let reading = tokio::task::spawn_blocking(move || -> Vec<Option<Arc<Message>>> {
            let mut decoder = Decoder::default();
            let read = |seq: Option<Seq>| {
                let (from, publish) = decoder.message(&store.queued_message(no, seq?)?)?;
                Some(Arc::new(Message::new(from, publish)))
            };
            positions.into_iter().map(read).collect()
        });
        if let Ok(Ok(messages)) = timeout(COMMIT_WAIT, reading).await {
            deliveries.into_iter().zip(messages).for_each(|(delivery, message)| delivery.message = message);
        }
    }
}

/// Waits for a commit, within [`COMMIT_WAIT`].
pub(crate) async fn committed(commit: Commit) -> Result<(), Refusal> {
    timeout(COMMIT_WAIT, commit.done()).await.unwrap_or_else(|_| Err(timed_out()))
}

pub(crate) fn timed_out() -> Refusal {
    Refusal::Broken(format!("a commit took more than {} s", COMMIT_WAIT.as_secs()))
}
