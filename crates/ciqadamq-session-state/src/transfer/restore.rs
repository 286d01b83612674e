//! Applies the steps of a restore.

use ciqadamq_core::{Binding, Destination};

use crate::amqp::DeadLetter;
use crate::apply::{Apply, Outcome};
use crate::delayed::DelayedMessage;
use crate::store::{Demand, Quota, Room};
use crate::{
    BackupId, Delayed, Delivery, Epoch, Owner, PayloadId, Refusal, Reply, Restore, RestoreProgress, Saved,
    SavedCreation, SavedExtra, SavedLetters, SavedSession, Session, SessionId, ShareId, Usage, amqp, delayed, events,
    retained, sessions, store, streams,
};

impl Apply<'_> {
    pub(crate) fn restore(&mut self, backup: BackupId, step: &Restore) -> Outcome {
        if *step == Restore::Begin && !self.data.is_restoring() && self.data.is_empty() {
            self.data.restore = Some(RestoreProgress { backup, ..RestoreProgress::default() });
            return Ok(Reply::Done);
        }
        let mut progress = self.data.restore.take_if(|progress| progress.backup == backup).ok_or(Refusal::NotEmpty)?;
        let outcome = self.restore_step(&mut progress, step);
        self.data.restore = Some(progress);
        if matches!(step, Restore::End(_)) {
            // This frees the messages that only sessions outside the backup had not read.
            streams::extract_from_streams(self, |_| false);
        }
        outcome
    }

    pub(crate) fn restore_extra(&mut self, backup: BackupId, number: u64, extra: &SavedExtra) -> Outcome {
        let progress =
            self.data.restore.as_mut().filter(|progress| progress.backup == backup).ok_or(Refusal::NotEmpty)?;
        if progress.is_done || number < progress.items {
            return Ok(Reply::Duplicate);
        }
        let mut extra = extra.clone();
        for delivery in extra.deliveries_mut() {
            (delivery.payload, delivery.size) = *progress.payloads.get(&delivery.payload).ok_or(Refusal::OutOfOrder)?;
        }
        if let SavedExtra::Cursors(cursors) = &mut extra {
            for (_, next, _) in cursors {
                (*next, _) = *progress.payloads.get(next).ok_or(Refusal::OutOfOrder)?;
            }
        }
        if let SavedExtra::Receipts(receipts) = &mut extra {
            // The backup leaves out the messages of revoked sessions.
            let renumber = |(payload, user): &(PayloadId, u64)| Some((progress.payloads.get(payload)?.0, *user));
            *receipts = receipts.iter().filter_map(renumber).collect();
        }
        let renumber = |payload: PayloadId| Some(progress.payloads.get(&payload)?.0);
        if let SavedExtra::Stubs(stubs) = &mut extra {
            *stubs = stubs.drain(..).filter_map(|(message, stub)| Some((renumber(message)?, stub))).collect();
        }
        let routed = if let SavedExtra::RoutingHeaders(payload, _) = &extra { renumber(*payload) } else { None };
        if number != progress.items {
            return Err(Refusal::OutOfOrder);
        }
        progress.items += 1;
        match extra {
            SavedExtra::Stream(filter, broadcasts) => streams::restore_stream(self, &filter, broadcasts),
            SavedExtra::Cursors(cursors) => {
                for (client_id, next, keeps_backlog) in cursors {
                    sessions::restore_cursor(self, &client_id, next, keeps_backlog);
                }
            }
            SavedExtra::Delayed(topic, delivery) => self.restore_delayed(topic, &delivery, None),
            SavedExtra::OwnedDelayed(topic, delivery, owner) => self.restore_delayed(topic, &delivery, Some(owner)),
            SavedExtra::OrdinaryMembers(client_ids) => {
                client_ids.iter().for_each(|id| sessions::restore_role(self, id))
            }
            SavedExtra::Receipts(receipts) => events::restore_receipts(self, receipts),
            SavedExtra::Stubs(stubs) => {
                stubs.iter().for_each(|(message, stub)| events::restore_stub(self, *message, stub))
            }
            SavedExtra::RoutingHeaders(_, routing) => {
                routed.inspect(|payload| amqp::keep_routing_headers(self, *payload, routing));
            }
            SavedExtra::Creations(all) => all.into_iter().for_each(|saved| self.restore_creation(saved)),
            SavedExtra::Exchange(name, settings) => amqp::create_exchange(self, &name, &settings)?,
            SavedExtra::Declaration(name, declaration) => drop(amqp::declare_queue(self, &name, &declaration, None)?),
            SavedExtra::FullDeclaration(name, declaration, options, creator) => {
                let id: ShareId = amqp::declare_queue(self, &name, &declaration.with_options(options), None)?;
                amqp::set_creator(self, id, creator);
            }
            SavedExtra::Policy(name, policy) => drop(amqp::change_policy(self, &name, Some(&policy))?),
            SavedExtra::DeadLetters(saved) => self.restore_dead_letters(saved),
            // A queue may have expired meanwhile.
            SavedExtra::Bindings(Destination::Queue(name), _) if !self.index.queues.contains_key(&name) => {}
            SavedExtra::Bindings(destination, bindings) => self.restore_bindings(&destination, &bindings)?,
            SavedExtra::Queue(name, settings, keys, messages) => {
                let existing = self.index.queues.get(&name).copied();
                let id = existing.map_or_else(|| amqp::create_queue(self, &name, &settings, None), Ok)?;
                keys.iter().try_for_each(|key| amqp::bind_queue(self, id, key))?;
                sessions::restore_queued(self, id, messages);
            }
        }
        Ok(Reply::Done)
    }

    pub(crate) fn restore_delayed(&mut self, topic: Box<str>, delivery: &Delivery, owner: Option<Owner>) {
        let delayed = Delayed { due_at: delivery.expires_at, payload: delivery.payload };
        delayed::add_delayed(self, delayed, DelayedMessage { topic, size: delivery.size, owner: owner.map(Box::new) });
    }

    pub(crate) fn restore_dead_letters(&mut self, SavedLetters { id, name, giver, letters }: SavedLetters) {
        // The letters of an ended queue stay together, under an identifier that no queue will have.
        let ended = ShareId(id.0 | 1 << 63);
        let queue: ShareId = name.and_then(|name| self.index.queues.get(&name).copied()).unwrap_or(ended);
        for delivery in letters {
            self.index.payloads.hold(delivery.payload, delivery.size);
            amqp::send_dead_letter(self, DeadLetter { queue, giver: giver.clone(), delivery });
        }
    }

    /// The resource may have ended with an expired queue meanwhile.
    pub(crate) fn restore_creation(&mut self, SavedCreation(resource, creation): SavedCreation) {
        if self.index.has_resource(self.data, &resource) {
            amqp::add_creation(self, resource, creation);
        }
    }

    /// An auto-delete exchange may have ended with an expired queue meanwhile.
    pub(crate) fn restore_bindings(&mut self, destination: &Destination, bindings: &[Binding]) -> Result<(), Refusal> {
        if matches!(destination, Destination::Exchange(name) if self.data.exchanges.settings(name).is_none()) {
            return Ok(());
        }
        for binding in bindings {
            if self.data.exchanges.settings(&binding.source).is_some() {
                amqp::add_binding(self, destination, binding)?;
            }
        }
        Ok(())
    }

    pub(crate) fn restore_step(&mut self, progress: &mut RestoreProgress, step: &Restore) -> Outcome {
        match step {
            _ if progress.is_done => return Ok(Reply::Duplicate),
            Restore::Begin => return Ok(Reply::Duplicate),
            Restore::Item(number, _) if *number < progress.items => return Ok(Reply::Duplicate),
            Restore::Item(number, _) | Restore::End(number) if *number != progress.items => {
                return Err(Refusal::OutOfOrder);
            }
            Restore::Item(_, item) => {
                if let Some(item) = item {
                    self.restore_item(progress, item.clone())?;
                }
                progress.items += 1;
            }
            Restore::End(_) => {
                self.out.unused.extend(std::mem::take(&mut progress.payloads).values().map(|(id, _)| *id));
                progress.is_done = true;
            }
        }
        Ok(Reply::Done)
    }

    pub(crate) fn restore_item(&mut self, progress: &mut RestoreProgress, mut item: Saved) -> Result<(), Refusal> {
        for delivery in item.deliveries_mut() {
            let &(payload, size) = progress.payloads.get(&delivery.payload).ok_or(Refusal::OutOfOrder)?;
            // `with` forgets the group that the message came from, whose identifier means nothing here.
            *delivery =
                Delivery { payload, size, ..delivery.with(delivery.qos, delivery.retain, delivery.subscription_ids()) };
        }
        match item {
            Saved::Content(_, size, _) if !self.has_room_to_restore(size) => return Err(Refusal::StoreFull),
            Saved::Content(id, size, content) => {
                if progress.payloads.get(&id).is_none() {
                    progress.payloads.insert(id, (store::store(self, &content, size), size));
                }
            }
            Saved::Session(session) if sessions::holder(self, &session.client_id).is_some() => {
                return Err(Refusal::Conflict);
            }
            Saved::Session(session) => self.restore_session(*session),
            Saved::Group(key, queue) => {
                if let Some(&id) = self.index.shares.get(&key) {
                    queue
                        .into_iter()
                        .for_each(|delivery| sessions::enqueue_shared(self, id, delivery, &Room::Unlimited));
                }
            }
            // The API or a bridge has published a newer one.
            Saved::Retained(topic, _) if self.data.retained.contains_key(&topic) => {}
            Saved::Retained(topic, retained) => retained::insert_retained(self, &topic, retained),
        }
        Ok(())
    }

    /// A restore drops nothing. It stops instead, and can continue once the limits are raised.
    pub(crate) fn has_room_to_restore(&self, size: u32) -> bool {
        let demand = Demand::new(Usage::of(size), Quota::Stored);
        let is_limited = self.data.rules.limits_restore && size > 0;
        !is_limited || store::fits_beside(self, self.index.payloads.usage(), demand.usage, demand.reserve_tenths())
    }

    pub(crate) fn restore_session(&mut self, saved: SavedSession) {
        let epoch = Epoch(self.data.next_id());
        let id = SessionId(epoch.0);
        let mut session = Session {
            id,
            epoch,
            attach_epoch: epoch,
            client_id: saved.client_id,
            owner: saved.owner,
            details: saved.details,
            node: if self.data.members.contains_key(&saved.node) { saved.node } else { self.out.origin.node },
            is_persistent: true,
            expiry_secs: saved.expiry_secs,
            created_at: saved.created_at,
            since: saved.since,
            inbound: saved.inbound.into(),
            // The streams' messages are restored later, under identifiers that are lower than this one.
            cursor: PayloadId(if self.data.rules.has_streams { id.0 } else { 0 }),
            ..Session::default()
        };
        for (packet_id, is_received, delivery) in saved.in_flight {
            self.index.payloads.hold(delivery.payload, delivery.size);
            session.window.skip_to(packet_id);
            session.window.push(delivery);
            if is_received {
                session.window.mark_received(session.window.end() - 1);
            }
        }
        for delivery in saved.queue {
            self.index.payloads.hold(delivery.payload, delivery.size);
            session.backlog.insert(session.queued(), delivery);
        }
        sessions::adopt(self, session, &saved.subscriptions);
    }
}
