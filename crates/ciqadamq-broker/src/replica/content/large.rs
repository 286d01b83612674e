//! Keeps one copy of each large stored message in memory, for as long as anybody has its payload.
//!
//! Many receivers that ask at the same time, such as those of a room, must cause only one read.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ciqadamq_codec::message_annex;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use tokio::time::timeout;

use super::reader::{Layout, Reads};
use super::{Key, Stored, decode_shared, malformed, missing};
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::message::{Message, tie};

/// The entries of messages that have left the memory stay until the table would have to grow.
#[derive(Default)]
pub(super) struct LargeMessages(Mutex<HashMap<Key, Weak<OnceCell<Content>>>>);

/// One reader's reference to a large message.
#[derive(Clone)]
pub(super) struct Shared(Arc<OnceCell<Content>>);

struct Content {
    message: Message,
    annex: Bytes,
    layout: Option<Layout>,
}

/// A message as it is stored.
pub(super) struct Loaded {
    /// Its payload keeps the entry alive.
    pub(super) message: Message,
    /// The AMQP part.
    pub(super) annex: Bytes,
    pub(super) layout: Option<Layout>,
    /// Set for the caller that has read the message from the disk.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

impl LargeMessages {
    /// Finds or adds a message's entry. Also returns whether the message was in memory before, and has left it.
    pub(super) fn entry(&self, key: Key) -> (Shared, bool) {
        let mut all = self.0.lock();
        if let Some(content) = all.get(&key).and_then(Weak::upgrade) {
            return (Shared(content), false);
        }
        let content = Arc::default();
        let has_left = all.insert(key, Arc::downgrade(&content)).is_some();
        if all.len() == all.capacity() {
            all.retain(|_, entry| entry.strong_count() > 0);
            let remaining = all.len();
            all.reserve(remaining);
        }
        (Shared(content), has_left)
    }
}

impl Shared {
    pub(super) async fn load(&self, stored: &Stored, reads: &Reads) -> Result<Loaded, Failure> {
        let mut permit = None;
        let reading = self.0.get_or_try_init(|| async {
            let blob;
            (blob, permit) = reads.whole(stored.payload.clone().ok_or_else(missing)?).await?;
            let content = Bytes::from_owner(blob.0);
            let message = decode_shared(&content).ok_or_else(malformed)?;
            let layout = Layout::of(&content, &message.publish.payload);
            Ok::<_, Failure>(Content { message, annex: Bytes::copy_from_slice(message_annex(&content)), layout })
        });
        // After a failure the waiting readers try one after another, so the wait needs a limit of its own.
        let content = timeout(COMMIT_WAIT, reading).await.map_err(|_| Failure::TimedOut)??;
        let mut message = Message::new(content.message.from.clone(), content.message.publish.clone());
        message.publish.payload = tie(content.message.publish.payload.clone(), self.clone());
        Ok(Loaded { message, annex: content.annex.clone(), layout: content.layout.clone(), permit })
    }
}
