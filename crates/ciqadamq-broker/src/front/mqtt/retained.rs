//! Reads the next Retained Messages of a cursor into the mailbox, just before they are written.

use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_state::Millis;
use rmqtt::types::{QoS, Subscribe};

use super::large::{Large, Origin};
use super::{Client, FAN_OUT_DISCOUNT, Flow};
use crate::base::mailbox::queue::Window;
use crate::base::mailbox::retained::{Cursor, PageLimit, VISITS_PER_LOCK};
use crate::base::message::{Delivery, Message};
use crate::replica::content::{Bookmarked, Stored};

impl Client {
    /// Reads one page of Retained Messages into the mailbox. A large message bypasses the mailbox, and is sent next.
    pub(super) async fn read_retained(&mut self, mut cursor: Cursor, window: Window, page_bytes: usize) -> Flow {
        let messages = if cursor.qos() == QoS::AtMostOnce { usize::MAX } else { window.quota };
        let replica = self.broker.replica();
        let now = replica.log.now();
        let stored: Vec<Stored> = replica.read(|state| {
            let mut page = cursor.next_page(state, now, PageLimit { messages, bytes: page_bytes });
            if let Some(large) = page.pop_if(|last| last.size as usize > SMALL_BYTES) {
                let large = Bookmarked::new(&replica.log, large);
                self.large = Some(Large::new(Origin::Retained(large, cursor.subscription().clone())));
            }
            page.into_iter().map(|delivery| Stored::new(&replica.log, delivery)).collect()
        });
        // The page may have cost a long search, however few messages it has.
        self.work += VISITS_PER_LOCK / FAN_OUT_DISCOUNT;
        let loaded = self.load(&stored).await?;
        let page = loaded.iter().flatten().map(|one| self.as_retained(one, cursor.subscription(), now)).collect();
        let rest = (!cursor.is_done()).then_some(cursor);
        self.session.mailbox.with(|state| state.queue.put_page(page, rest));
        Ok(())
    }

    /// A stored Retained Message as a new subscription gets it. One that has expired since it was found stays expired.
    pub(super) fn as_retained(&self, stored: &Delivery, subscription: &Subscribe, now: Millis) -> Delivery {
        let (from, mut publish, _) = stored.to_retained(now.min(stored.expires_at));
        publish.retain = true;
        let expiry_max = self.broker.env().listener().message_expiry_interval;
        let delivery = Message::new(from, publish.create_time(now)).replay_to(subscription, expiry_max);
        Delivery { expires_at: delivery.expires_at.min(stored.expires_at), ..delivery }
    }
}
