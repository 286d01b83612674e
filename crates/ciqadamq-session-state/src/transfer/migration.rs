//! Applies the steps of an import.

use super::import::{Migration, Rank, SessionCopy};
use super::merge::{import_letter, merge_queues};
use crate::apply::{Apply, Outcome};
use crate::{
    Blob, Delivery, EndReason, Epoch, Import, ImportPhase, ImportedDelivery, ImportedSession, Message, Millis,
    PACKET_IDS, QoS, Refusal, Reply, Retain, Session, SessionId, Stage, publish, retained, sessions, store,
};

pub(crate) fn import(cx: &mut Apply<'_>, step: &Import) -> Outcome {
    let (node, migration) = (cx.out.origin.node, cx.data.migration.edit());
    let phase = migration.phases.entry(node).or_default();
    match step {
        Import::Open if migration.is_open => return Ok(Reply::Duplicate),
        Import::Open => {
            migration.is_open = true;
            finish_import(cx);
        }
        _ if *phase == ImportPhase::Done => return Ok(Reply::Duplicate),
        Import::Session(_) | Import::Retained { .. } if *phase > ImportPhase::Sessions => {
            return Ok(Reply::Duplicate);
        }
        Import::Message { number, message, expires_at } => {
            if migration.messages.contains_key(&(node, *number)) {
                return Ok(Reply::Duplicate);
            }
            let delivery = publish::store_message(cx, message, *expires_at);
            cx.data.migration.edit().digests.insert(delivery.payload, digest(&message.content));
            cx.data.migration.edit().messages.insert((node, *number), delivery);
        }
        Import::Session(session) => return import_session(cx, session),
        Import::Retained { message, created_at } => return Ok(import_retained(cx, message, *created_at)),
        Import::SessionsDone => *phase = ImportPhase::Outboxes,
        Import::CleanStart(client_id) => {
            migration.copies.entry((client_id.clone(), node)).and_modify(|copy| copy.clean_start = true);
        }
        Import::Receipts(receipts) => migration.receipts.extend(receipts.iter().map(|receipt| (node, *receipt))),
        Import::HandedOver { client_id, target, receipt } => {
            if migration.receipts.contains(&(*target, *receipt)) {
                discard_copy(cx, client_id);
            }
        }
        Import::Outbox(_) if *phase == ImportPhase::Sessions => return Err(Refusal::OutOfOrder),
        Import::Outbox(letter) => return import_letter(cx, letter),
        Import::Done => {
            *phase = ImportPhase::Done;
            if migration.is_open {
                finish_import(cx);
            }
        }
    }
    Ok(Reply::Done)
}

fn finish_import(cx: &mut Apply<'_>) {
    merge_queues(cx);
    let Migration { phases, messages, .. } = cx.data.migration.edit();
    // The messages of a node that has just been added, and has not finished its import, are still needed.
    messages.retain(|(node, _), delivery| {
        let is_done = phases.get(node) == Some(&ImportPhase::Done);
        cx.out.unused.extend(is_done.then_some(delivery.payload));
        !is_done
    });
    if phases.values().all(|phase| *phase == ImportPhase::Done) {
        *cx.data.migration.edit() = Migration { phases: std::mem::take(phases), is_open: true, ..Migration::default() };
    }
}

/// The rank of the holder of a Client Identifier, if it was imported and no client has used it since.
fn imported_rank(cx: &Apply<'_>, holder: &Session) -> Option<Rank> {
    let (rank, epoch) = cx.data.migration.sessions.get(&holder.client_id)?;
    (*epoch == holder.attach_epoch).then_some(*rank)
}

fn discard_copy(cx: &mut Apply<'_>, client_id: &str) {
    let node = cx.out.origin.node;
    cx.data.migration.edit().copies.entry((client_id.into(), node)).and_modify(|copy| copy.queue.clear());
    if let Some(holder) = sessions::holder(cx, client_id)
        && imported_rank(cx, holder).is_some_and(|rank| rank.node == node)
    {
        supersede(cx, holder.id);
    }
}

/// Ends a copy without notices, because its session and its messages may continue in another copy.
fn supersede(cx: &mut Apply<'_>, id: SessionId) {
    let effects = cx.out.effects.addressed.len();
    sessions::end(cx, id, EndReason::Replaced, false);
    cx.out.effects.addressed.truncate(effects);
}

fn import_session(cx: &mut Apply<'_>, stored: &ImportedSession) -> Outcome {
    let node = cx.out.origin.node;
    let key = (stored.client_id.clone(), node);
    if cx.data.migration.copies.contains_key(&key) || sessions::is_revoked(cx, &stored.owner) {
        return Ok(Reply::Duplicate);
    }
    let mut queue = Vec::new();
    for item in &stored.queue {
        if item.packet_id.get() > PACKET_IDS {
            return Err(Refusal::Invalid);
        }
        if item.stage != Stage::Received {
            let message = cx.data.migration.messages.get(&(node, item.number)).ok_or(Refusal::OutOfOrder)?;
            // A client with a new session has forgotten the Packet Identifier, and would deliver a QoS 2 message twice.
            if item.stage != Stage::Sent || item.qos != QoS::ExactlyOnce {
                queue.push(message.with(item.qos, item.retain, &item.subscription_ids));
            }
        }
    }
    let copy = SessionCopy::new(&stored.owner, stored.created_at, &stored.subscriptions);
    cx.data.migration.edit().copies.insert(key, SessionCopy { queue, ..copy });
    let rank = Rank { is_live: !stored.is_leaving, connected_at: stored.connected_at, node };
    if let Some(holder) = sessions::holder(cx, &stored.client_id) {
        if cx.data.migration.is_open || imported_rank(cx, holder).is_none_or(|best| best >= rank) {
            return Ok(Reply::Duplicate);
        }
        supersede(cx, holder.id);
    }
    // A Client Identifier has room for one Will, and one that is already due is newer.
    let will = stored.will.as_ref().filter(|_| !cx.data.wills.contains_key(&stored.client_id));
    let epoch = Epoch(cx.data.next_id());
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
        since: stored.disconnected_at.unwrap_or(cx.now),
        will: will.map(|will| sessions::store_will(cx, will)),
        inbound: stored.inbound.clone().into(),
        ..Session::default()
    };
    import_queue(cx, &mut session, &stored.queue);
    cx.data.migration.edit().sessions.insert(stored.client_id.clone(), (rank, epoch));
    sessions::adopt(cx, session, &stored.subscriptions);
    Ok(Reply::Done)
}

fn import_queue(cx: &mut Apply<'_>, session: &mut Session, queue: &[ImportedDelivery]) {
    // Everything up to the last sent message enters the window, which keeps the order.
    let sent = queue.iter().rposition(|item| item.stage != Stage::Queued).map_or(0, |last| last + 1);
    for (at, item) in queue.iter().enumerate() {
        let message = match cx.data.migration.messages.get(&(cx.out.origin.node, item.number)) {
            Some(message) => {
                cx.index.payloads.hold(message.payload, message.size);
                message.clone()
            }
            // The old store drops the content at PUBREC.
            None => Delivery { payload: store::store(cx, &Blob::default(), 0), ..Delivery::default() },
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

fn import_retained(cx: &mut Apply<'_>, message: &Message, created_at: Millis) -> Reply {
    let rank = (created_at, message.retain == Retain::Clear, cx.out.origin.node);
    let is_superseded = match cx.data.migration.retained.get(&message.topic) {
        Some(best) => *best >= rank,
        None => cx.data.retained.contains_key(&message.topic),
    };
    if is_superseded || cx.data.migration.is_open {
        return Reply::Duplicate;
    }
    cx.data.migration.edit().retained.insert(message.topic.clone(), rank);
    retained::clear_retained(cx, &message.topic);
    let delivery = publish::store_message(cx, message, Millis::MAX);
    retained::retain(cx, message, &delivery, created_at);
    cx.out.unused.push(delivery.payload);
    Reply::Done
}

/// FNV-1a, which gives the same result in every build.
fn digest(content: &Blob) -> u64 {
    content.0.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
