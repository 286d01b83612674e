//! Applies the steps of an import.

use super::import::{Migration, Rank, SessionCopy};
use crate::apply::{Apply, Outcome};
use crate::{
    Blob, Delivery, EndReason, Epoch, Import, ImportPhase, ImportedDelivery, ImportedSession, Message, Millis,
    PACKET_IDS, QoS, Refusal, Reply, Retain, Session, SessionId, Stage, retained, sessions, store,
};

impl Apply<'_> {
    pub(crate) fn import(&mut self, step: &Import) -> Outcome {
        let (node, migration) = (self.out.origin.node, &mut self.data.migration);
        let phase = migration.phases.entry(node).or_default();
        match step {
            Import::Open if migration.is_open => return Ok(Reply::Duplicate),
            Import::Open => {
                migration.is_open = true;
                self.finish_import();
            }
            _ if *phase == ImportPhase::Done => return Ok(Reply::Duplicate),
            Import::Session(_) | Import::Retained { .. } if *phase > ImportPhase::Sessions => {
                return Ok(Reply::Duplicate);
            }
            Import::Message { number, message, expires_at } => {
                if migration.messages.contains_key(&(node, *number)) {
                    return Ok(Reply::Duplicate);
                }
                let delivery = self.store_message(message, *expires_at);
                self.data.migration.digests.insert(delivery.payload, digest(&message.content));
                self.data.migration.messages.insert((node, *number), delivery);
            }
            Import::Session(session) => return self.import_session(session),
            Import::Retained { message, created_at } => return Ok(self.import_retained(message, *created_at)),
            Import::SessionsDone => *phase = ImportPhase::Outboxes,
            Import::CleanStart(client_id) => {
                migration.copies.entry((client_id.clone(), node)).and_modify(|copy| copy.clean_start = true);
            }
            Import::Receipts(receipts) => migration.receipts.extend(receipts.iter().map(|receipt| (node, *receipt))),
            Import::HandedOver { client_id, target, receipt } => {
                if migration.receipts.contains(&(*target, *receipt)) {
                    self.discard_copy(client_id);
                }
            }
            Import::Outbox(_) if *phase == ImportPhase::Sessions => return Err(Refusal::OutOfOrder),
            Import::Outbox(letter) => return self.import_letter(letter),
            Import::Done => {
                *phase = ImportPhase::Done;
                if migration.is_open {
                    self.finish_import();
                }
            }
        }
        Ok(Reply::Done)
    }

    pub(crate) fn finish_import(&mut self) {
        self.merge_queues();
        let Migration { phases, messages, .. } = &mut self.data.migration;
        // A member that has just been added may still need its messages.
        messages.retain(|(node, _), delivery| {
            let is_done = phases.get(node) == Some(&ImportPhase::Done);
            self.out.unused.extend(is_done.then_some(delivery.payload));
            !is_done
        });
        if phases.values().all(|phase| *phase == ImportPhase::Done) {
            self.data.migration = Migration { phases: std::mem::take(phases), is_open: true, ..Migration::default() };
        }
    }

    /// The rank of the holder of a Client Identifier, if it was imported and no client has used it since.
    pub(crate) fn imported_rank(&self, holder: &Session) -> Option<Rank> {
        let (rank, epoch) = self.data.migration.sessions.get(&holder.client_id)?;
        (*epoch == holder.attach_epoch).then_some(*rank)
    }

    pub(crate) fn discard_copy(&mut self, client_id: &str) {
        let node = self.out.origin.node;
        self.data.migration.copies.entry((client_id.into(), node)).and_modify(|copy| copy.queue.clear());
        if let Some(holder) = sessions::holder(self, client_id)
            && self.imported_rank(holder).is_some_and(|rank| rank.node == node)
        {
            self.supersede(holder.id);
        }
    }

    /// Ends a copy without notices, because its session and its messages may continue in another copy.
    pub(crate) fn supersede(&mut self, id: SessionId) {
        let effects = self.out.effects.addressed.len();
        sessions::end(self, id, EndReason::Replaced, false);
        self.out.effects.addressed.truncate(effects);
    }

    pub(crate) fn import_session(&mut self, stored: &ImportedSession) -> Outcome {
        let node = self.out.origin.node;
        let key = (stored.client_id.clone(), node);
        if self.data.migration.copies.contains_key(&key) || sessions::is_revoked(self, &stored.owner) {
            return Ok(Reply::Duplicate);
        }
        let mut queue = Vec::new();
        for item in &stored.queue {
            if item.packet_id.get() > PACKET_IDS {
                return Err(Refusal::Invalid);
            }
            if item.stage != Stage::Received {
                let message = self.data.migration.messages.get(&(node, item.number)).ok_or(Refusal::OutOfOrder)?;
                // A client with a new session has forgotten the Packet Identifier, and would take QoS 2 twice.
                if item.stage != Stage::Sent || item.qos != QoS::ExactlyOnce {
                    queue.push(message.with(item.qos, item.retain, &item.subscription_ids));
                }
            }
        }
        let copy = SessionCopy::new(&stored.owner, stored.created_at, &stored.subscriptions);
        self.data.migration.copies.insert(key, SessionCopy { queue, ..copy });
        let rank = Rank { is_live: !stored.is_leaving, connected_at: stored.connected_at, node };
        if let Some(holder) = sessions::holder(self, &stored.client_id) {
            if self.data.migration.is_open || self.imported_rank(holder).is_none_or(|best| best >= rank) {
                return Ok(Reply::Duplicate);
            }
            self.supersede(holder.id);
        }
        // A Client Identifier has room for one Will, and one that is already due is newer.
        let will = stored.will.as_ref().filter(|_| !self.data.wills.contains_key(&stored.client_id));
        let epoch = Epoch(self.data.next_id());
        let id = SessionId(epoch.0);
        let mut session = Session {
            id,
            epoch,
            attach_epoch: epoch,
            client_id: stored.client_id.clone(),
            owner: stored.owner.clone(),
            details: stored.details.clone(),
            node,
            is_persistent: true,
            expiry_secs: stored.expiry_secs,
            created_at: stored.created_at,
            since: stored.disconnected_at.unwrap_or(self.now),
            will: will.map(|will| sessions::store_will(self, will)),
            inbound: stored.inbound.clone().into(),
            ..Session::default()
        };
        self.import_queue(&mut session, &stored.queue);
        self.data.migration.sessions.insert(stored.client_id.clone(), (rank, epoch));
        sessions::adopt(self, session, &stored.subscriptions);
        Ok(Reply::Done)
    }

    pub(crate) fn import_queue(&mut self, session: &mut Session, queue: &[ImportedDelivery]) {
        // Everything up to the last sent message enters the window, which keeps the order.
        let sent = queue.iter().rposition(|item| item.stage != Stage::Queued).map_or(0, |last| last + 1);
        for (at, item) in queue.iter().enumerate() {
            let message = match self.data.migration.messages.get(&(self.out.origin.node, item.number)) {
                Some(message) => {
                    self.index.payloads.hold(message.payload, message.size);
                    message.clone()
                }
                // The old store drops the content at PUBREC.
                None => Delivery { payload: store::store(self, &Blob::default(), 0), ..Delivery::default() },
            };
            let delivery = message.with(item.qos, item.retain, &item.subscription_ids);
            if session.queued() == 0 {
                session.window.skip_to(item.packet_id);
            }
            if at < sent && session.window.find(item.packet_id).is_none() {
                session.window.skip_to(item.packet_id);
                session.window.push(delivery);
                if item.stage == Stage::Received {
                    session.window.mark_received(session.window.end() - 1);
                }
            } else {
                session.backlog.insert(session.queued(), delivery);
            }
        }
    }

    pub(crate) fn import_retained(&mut self, message: &Message, created_at: Millis) -> Reply {
        let rank = (created_at, message.retain == Retain::Clear, self.out.origin.node);
        let is_superseded = match self.data.migration.retained.get(&message.topic) {
            Some(best) => *best >= rank,
            None => self.data.retained.contains_key(&message.topic),
        };
        if is_superseded || self.data.migration.is_open {
            return Reply::Duplicate;
        }
        self.data.migration.retained.insert(message.topic.clone(), rank);
        retained::clear_retained(self, &message.topic);
        let delivery = self.store_message(message, Millis::MAX);
        retained::retain(self, message, &delivery, created_at);
        self.out.unused.push(delivery.payload);
        Reply::Done
    }
}

/// FNV-1a, which gives the same result in every build.
fn digest(content: &Blob) -> u64 {
    content.0.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
