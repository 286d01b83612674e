//! Reads the next Retained Messages of a cursor into the mailbox, just before they are written.

use rmqtt::types::QoS;

use super::{Client, Flow};
use crate::base::mailbox::retained::PageLimit;
use crate::base::message::Message;
use crate::replica::content::Stored;

impl Client {
    /// Reads one page of Retained Messages into the mailbox, if a cursor is first in the queue. Returns the size of the
    /// largest message, or 0.
    pub(super) async fn read_retained(&mut self, batch_bytes: usize) -> Flow<u32> {
        let taken = self.session.mailbox.with(|state| {
            let window = state.queue.has_cursor().then(|| self.window(state))?;
            Some((state.queue.take_cursor(window)?, window))
        });
        let Some((mut cursor, window)) = taken else { return Ok(0) };
        let page_bytes = self.budget(batch_bytes, window).bytes();
        let messages = if cursor.qos() == QoS::AtMostOnce { usize::MAX } else { window.quota };
        let limit = PageLimit { messages, bytes: page_bytes, message_bytes: window.message_bytes_max };
        let replica = self.broker.replica();
        let now = replica.log.now();
        let stored: Vec<Stored> = replica.read(|state| {
            let page = cursor.next_page(state, now, limit);
            page.into_iter().map(|delivery| Stored::new(&replica.log, delivery)).collect()
        });
        let expiry_max = self.broker.env().listener().message_expiry_interval;
        let page = Box::pin(self.load(&stored)).await?.into_iter().flatten().map(|delivery| {
            let (from, mut publish, _) = delivery.to_retained(now);
            publish.retain = true;
            let mut message = Message::new(from, publish.create_time(now));
            message.stored_as = delivery.message.stored_as;
            message.replay_to(cursor.subscription(), expiry_max)
        });
        let page: Vec<_> = page.collect();
        let largest = page.iter().map(|delivery| delivery.size).max().unwrap_or(0);
        let rest = (!cursor.is_done()).then_some(cursor);
        self.session.mailbox.with(|state| state.queue.put_page(page, rest));
        Ok(largest)
    }
}
