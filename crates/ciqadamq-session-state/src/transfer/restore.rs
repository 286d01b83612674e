//! Applies the steps of a restore.

use ciqadamq_core::{Binding, Destination};

use crate::amqp::DeadLetter;
use crate::apply::{Apply, Outcome};
use crate::delayed::DelayedMessage;
use crate::sessions::Role;
use crate::store::{Demand, Payer, Quota, Room};
use crate::{
    BackupId, Delayed, Delivery, Epoch, Millis, Owner, PayloadId, Refusal, Reply, Restore, RestoreProgress, Saved,
    SavedCreation, SavedExtra, SavedLetters, SavedSession, Session, SessionId, ShareId, Usage, amqp, delayed, events,
    gaps, idempotency, retained, sessions, store, streams, userids,
};

pub(crate) fn restore(cx: &mut Apply<'_>, backup: BackupId, step: &Restore) -> Outcome {
    if *step == Restore::Begin && !cx.data.is_restoring() && cx.data.is_empty() {
        *cx.data.restore.edit() = Some(RestoreProgress { backup, ..RestoreProgress::default() });
        return Ok(Reply::Done);
    }
    let mut progress = cx.data.restore.edit().take_if(|progress| progress.backup == backup).ok_or(Refusal::NotEmpty)?;
    let outcome = restore_step(cx, &mut progress, step);
    *cx.data.restore.edit() = Some(progress);
    if matches!(step, Restore::End(_)) {
        // This frees the messages that only sessions outside the backup had not read.
        streams::extract_from_streams(cx, |_| false);
    }
    outcome
}

pub(crate) fn restore_extra(cx: &mut Apply<'_>, backup: BackupId, number: u64, extra: &SavedExtra) -> Outcome {
    let is_overfull = cx.data.restore.as_ref().is_some_and(|progress| is_overfull(cx, progress));
    let progress =
        cx.data.restore.edit().as_mut().filter(|progress| progress.backup == backup).ok_or(Refusal::NotEmpty)?;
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
    if is_overfull {
        return Err(Refusal::StoreFull);
    }
    progress.items += 1;
    match extra {
        SavedExtra::Stream(filter, broadcasts) => streams::restore_stream(cx, &filter, broadcasts),
        SavedExtra::Cursors(cursors) => {
            for (client_id, next, keeps_backlog) in cursors {
                sessions::restore_cursor(cx, &client_id, next, keeps_backlog);
            }
        }
        SavedExtra::Delayed(topic, delivery) => restore_delayed(cx, topic, &delivery, None),
        SavedExtra::OwnedDelayed(topic, delivery, owner) => restore_delayed(cx, topic, &delivery, Some(owner)),
        SavedExtra::OrdinaryMembers(ids) => ids.iter().for_each(|id| sessions::restore_role(cx, id, Role::User)),
        SavedExtra::TrustedSessions(ids) => ids.iter().for_each(|id| sessions::restore_role(cx, id, Role::Superuser)),
        SavedExtra::Bans(bans) => userids::restore_bans(cx, &bans),
        SavedExtra::Logouts(logouts) => userids::restore_logouts(cx, &logouts),
        SavedExtra::Receipts(receipts) => events::restore_receipts(cx, receipts),
        SavedExtra::Stubs(stubs) => stubs.iter().for_each(|(message, stub)| events::restore_stub(cx, *message, stub)),
        SavedExtra::RoutingHeaders(_, routing) => {
            routed.inspect(|payload| amqp::keep_routing_headers(cx, *payload, routing));
        }
        SavedExtra::Creations(all) => all.into_iter().for_each(|saved| restore_creation(cx, saved)),
        SavedExtra::Exchange(name, settings) => amqp::create_exchange(cx, &name, &settings)?,
        SavedExtra::Declaration(name, declaration) => drop(amqp::declare_queue(cx, &name, &declaration, None)?),
        SavedExtra::FullDeclaration(name, declaration, options, creator) => {
            let id = amqp::declare_queue(cx, &name, &declaration.with_options(options), None)?;
            amqp::set_creator(cx, id, creator);
        }
        SavedExtra::Policy(name, policy) => drop(amqp::change_policy(cx, &name, Some(&policy))?),
        SavedExtra::DeadLetters(saved) => restore_dead_letters(cx, saved),
        SavedExtra::DeclaredGroup(key, declaration, messages) => {
            sessions::restore_declared(cx, &key, declaration, messages);
        }
        SavedExtra::InputGroup(key, messages) => sessions::restore_input_group(cx, &key, messages),
        SavedExtra::InputSessions(client_ids) => sessions::restore_input_sessions(cx, &client_ids),
        SavedExtra::WorkQueue(key, settings, messages) => sessions::restore_work(cx, &key, settings, messages),
        SavedExtra::IdempotencyKeys(keys) => keys.into_iter().for_each(|dated| idempotency::insert(cx, dated)),
        SavedExtra::EpochSubscriptions(all) => gaps::restore(cx, all),
        SavedExtra::Traffic(name, traffic) => amqp::restore_traffic(cx, &name, traffic),
        // A queue may have expired meanwhile.
        SavedExtra::Bindings(Destination::Queue(name), _) if !cx.index.queues.contains_key(&name) => {}
        SavedExtra::Bindings(destination, bindings) => restore_bindings(cx, &destination, &bindings)?,
        SavedExtra::Queue(name, settings, keys, messages) => {
            let existing = cx.index.queues.get(&name).copied();
            let id = existing.map_or_else(|| amqp::create_queue(cx, &name, &settings, None), Ok)?;
            keys.iter().try_for_each(|key| amqp::bind_queue(cx, id, key))?;
            sessions::restore_queued(cx, id, messages);
        }
    }
    Ok(Reply::Done)
}

fn restore_delayed(cx: &mut Apply<'_>, topic: Box<str>, delivery: &Delivery, owner: Option<Owner>) {
    let delayed = Delayed { due_at: delivery.expires_at, payload: delivery.payload };
    if cx.data.rules.restores_delayed_senders {
        let userid = owner.as_ref().and_then(|owner| owner.userid.clone());
        store::defer_sender(cx, delayed.payload, userid.map(|userid| Payer { key: store::user_key(&userid), userid }));
    }
    delayed::add_delayed(cx, delayed, DelayedMessage { topic, size: delivery.size, owner: owner.map(Box::new) });
}

fn restore_dead_letters(cx: &mut Apply<'_>, SavedLetters { id, name, giver, letters }: SavedLetters) {
    // The letters of an ended queue stay together, under an identifier that no queue will have.
    let ended = ShareId(id.0 | 1 << 63);
    let queue = name.and_then(|name| cx.index.queues.get(&name).copied()).unwrap_or(ended);
    for delivery in letters {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        amqp::send_dead_letter(cx, DeadLetter { queue, giver: giver.clone(), delivery });
    }
}

/// The resource may have ended with an expired queue meanwhile.
fn restore_creation(cx: &mut Apply<'_>, SavedCreation(resource, creation): SavedCreation) {
    if cx.index.has_resource(cx.data, &resource) {
        amqp::add_creation(cx, resource, creation);
    }
}

/// An auto-delete exchange may have ended with an expired queue meanwhile.
fn restore_bindings(cx: &mut Apply<'_>, destination: &Destination, bindings: &[Binding]) -> Result<(), Refusal> {
    if matches!(destination, Destination::Exchange(name) if cx.data.exchanges.settings(name).is_none()) {
        return Ok(());
    }
    for binding in bindings {
        if cx.data.exchanges.settings(&binding.source).is_some() {
            amqp::add_binding(cx, destination, binding)?;
        }
    }
    Ok(())
}

fn restore_step(cx: &mut Apply<'_>, progress: &mut RestoreProgress, step: &Restore) -> Outcome {
    match step {
        _ if progress.is_done => return Ok(Reply::Duplicate),
        Restore::Begin => return Ok(Reply::Duplicate),
        Restore::Item(number, _) if *number < progress.items => return Ok(Reply::Duplicate),
        Restore::Item(number, _) | Restore::End(number) if *number != progress.items => {
            return Err(Refusal::OutOfOrder);
        }
        _ if is_overfull(cx, progress) => return Err(Refusal::StoreFull),
        Restore::Item(_, item) => {
            if let Some(item) = item {
                restore_item(cx, progress, item.clone())?;
            }
            progress.items += 1;
        }
        Restore::End(_) => {
            cx.out.unused.extend(std::mem::take(&mut progress.payloads).values().map(|(id, _)| *id));
            progress.is_done = true;
        }
    }
    Ok(Reply::Done)
}

fn restore_item(cx: &mut Apply<'_>, progress: &mut RestoreProgress, mut item: Saved) -> Result<(), Refusal> {
    for delivery in item.deliveries_mut() {
        let &(payload, size) = progress.payloads.get(&delivery.payload).ok_or(Refusal::OutOfOrder)?;
        // `with` forgets the group that the message came from, whose identifier means nothing here.
        *delivery =
            Delivery { payload, size, ..delivery.with(delivery.qos, delivery.retain, delivery.subscription_ids()) };
    }
    match item {
        Saved::Content(_, size, _) if !has_room_to_restore(cx, size) => return Err(Refusal::StoreFull),
        Saved::Content(id, size, content) => {
            if progress.payloads.get(&id).is_none() {
                progress.payloads.insert(id, (store::store(cx, &content, size), size));
            }
        }
        Saved::Session(session) if sessions::holder(cx, &session.client_id).is_some() => {
            return Err(Refusal::Conflict);
        }
        // Somebody has banned its userid in the empty broker.
        Saved::Session(session) if userids::is_banned(cx, &session.owner) => {}
        Saved::Session(session) => restore_session(cx, *session),
        Saved::Group(key, queue) => {
            if let Some(&id) = cx.index.shares.get(&key) {
                for delivery in queue {
                    // The group may have been declared before the restore, and then adopts these messages.
                    let copy = sessions::copy_for_group(cx, id, &delivery, Millis::MAX);
                    sessions::enqueue_shared(cx, id, copy, &Room::Unlimited);
                }
            }
        }
        // The API or a bridge has published a newer one.
        Saved::Retained(topic, _) if cx.data.retained.contains_key(&topic) => {}
        Saved::Retained(topic, retained) => retained::insert_retained(cx, &topic, retained),
    }
    Ok(())
}

/// A restore drops nothing. It stops instead, and can continue once the limits are raised.
fn has_room_to_restore(cx: &Apply<'_>, size: u32) -> bool {
    let demand = Demand::new(Usage::of(size), Quota::Stored);
    let is_limited = cx.data.rules.limits_restore && size > 0;
    !is_limited || store::fits_beside(cx, cx.index.payloads.usage(), demand.usage, demand.reserve_tenths())
}

/// Whether all that is restored so far exceeds a limit with its reserve. The first new message would drop the excess.
/// Sessions can fill the store earlier, because the devices must still be able to subscribe.
fn is_overfull(cx: &Apply<'_>, progress: &RestoreProgress) -> bool {
    // The restore itself holds each message until its end, which the store counts as a further copy.
    let own_copies = cx.index.payloads.copies().min(progress.payloads.len() as u64);
    cx.data.rules.has_memory_limit
        && (store::exceeds_reserve(cx, Usage::of_copies(own_copies)) || sessions::refuses_all_subscriptions(cx))
}

fn restore_session(cx: &mut Apply<'_>, saved: SavedSession) {
    let epoch = Epoch(cx.data.next_id());
    let id = SessionId(epoch.0);
    let mut session = Session {
        id,
        epoch,
        attach_epoch: epoch,
        client_id: saved.client_id,
        owner: saved.owner,
        details: saved.details,
        node: if cx.data.members.contains_key(&saved.node) { saved.node } else { cx.out.origin.node },
        is_persistent: true,
        expiry_secs: saved.expiry_secs,
        created_at: saved.created_at,
        since: saved.since,
        inbound: saved.inbound.into(),
        // The streams' messages are restored later, under identifiers that are lower than this one.
        cursor: PayloadId(if cx.data.rules.has_streams { id.0 } else { 0 }),
        ..Session::default()
    };
    for (packet_id, is_received, delivery) in saved.in_flight {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        session.window.skip_to(packet_id);
        session.window.push(delivery);
        if is_received {
            session.window.mark_received(session.window.end() - 1);
        }
    }
    if cx.data.rules.doubts_restored_exchanges {
        session.doubt_exchanges();
    }
    for delivery in saved.queue {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        session.backlog.insert(session.queued(), delivery);
    }
    sessions::adopt(cx, session, &saved.subscriptions);
}
