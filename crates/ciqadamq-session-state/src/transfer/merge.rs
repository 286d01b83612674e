//! Gives the surviving sessions the messages that waited in outboxes and in superseded sessions.

use std::collections::BTreeSet;
use std::mem::take;

use super::import::{SessionCopy, Waiting};
use crate::apply::{Apply, Outcome};
use crate::store::Room;
use crate::{
    Addressee, Delivery, DropReason, Effect, Letter, Millis, NodeId, Notice, Owner, Refusal, Reply, Session, ShareId,
    Subscription, sessions,
};

/// The allowed difference between the clocks of a letter's source and its target.
const CLOCK_SKEW: Millis = 1000;

pub(super) fn import_letter(cx: &mut Apply<'_>, letter: &Letter) -> Outcome {
    let (source, migration) = (cx.out.origin.node, cx.data.migration.edit());
    let message = migration.messages.get(&(source, letter.number)).ok_or(Refusal::OutOfOrder)?.clone();
    let mut is_known = |receipt| !migration.receipts.insert((letter.target, receipt));
    if is_known(letter.receipt) || letter.origin.is_some_and(is_known) && letter.is_repeat {
        return Ok(Reply::Duplicate);
    }
    for to in &letter.addressees {
        let delivery = message.with(to.qos, to.retain, &to.subscription_ids);
        let share = to.key.as_ref().and_then(|key| cx.index.shares.get(key)).copied();
        if let Some(copy) = addressed_copy(cx, letter, to) {
            let previous = copy.letters.iter().rfind(|waiting| waiting.source == source);
            let order = previous.map_or(Millis::MIN, |waiting| waiting.order).max(letter.published_at);
            copy.letters.push(Waiting { source, order, is_repeat: letter.is_repeat, share, delivery });
        } else {
            undeliverable(cx, &to.client_id, share, delivery);
        }
    }
    Ok(Reply::Done)
}

/// A letter names no owner. Its session is the one that existed at the time and has the subscription.
fn addressed_copy<'a>(cx: &'a mut Apply<'_>, letter: &Letter, to: &Addressee) -> Option<&'a mut SessionCopy> {
    let key = (to.client_id.clone(), letter.target);
    if !cx.data.migration.copies.contains_key(&key) {
        // The session has left the target, or has ended.
        let holder = sessions::holder(cx, &to.client_id).filter(|holder| holder.created_at <= letter.published_at)?;
        let copy = SessionCopy::new(&holder.owner, holder.created_at, &holder.subscriptions.to_vec());
        cx.data.migration.edit().copies.insert(key.clone(), copy);
    }
    cx.data.migration.edit().copies.get_mut(&key).filter(|copy| {
        copy.created_at <= letter.published_at.saturating_add(CLOCK_SKEW)
            && to.key.as_ref().is_none_or(|key| copy.keys.contains(key))
    })
}

/// Empties the queues and letters of all copies.
pub(super) fn merge_queues(cx: &mut Apply<'_>) {
    let mut copies = take(&mut cx.data.migration.edit().copies);
    let mut all: Vec<_> = copies.iter_mut().map(|((client_id, node), copy)| (&**client_id, *node, copy)).collect();
    for copies in all.chunk_by_mut(|a, b| a.0 == b.0) {
        merge_client(cx, copies);
    }
    cx.data.migration.edit().copies = copies;
}

fn merge_client(cx: &mut Apply<'_>, copies: &mut [(&str, NodeId, &mut SessionCopy)]) {
    let client_id = copies[0].0;
    let winner = cx.data.migration.sessions.get(client_id).map(|(rank, _)| rank.node);
    // The winner goes first. Each older session then goes in front of the queue, so the oldest goes last.
    copies.sort_by_key(|(_, node, copy)| std::cmp::Reverse((Some(*node) == winner, copy.created_at)));
    let clean_start = Some(copies[0].1) == winner && copies[0].2.clean_start;
    for (_, node, copy) in copies {
        let holder = sessions::holder(cx, client_id).filter(|holder| holder.is_persistent);
        let is_winner = Some(*node) == winner;
        let is_same = holder.is_some_and(|holder| copy.is_same_session(holder));
        let (mut queue, mut letters) = (take(&mut copy.queue), take(&mut copy.letters));
        if is_winner || is_same {
            queue.clear();
        }
        if queue.is_empty() && letters.is_empty() {
            continue;
        }
        letters.sort_by_key(|waiting| waiting.order);
        let holder = holder.filter(|holder| is_same || !is_winner && copy.passes_to(holder, clean_start));
        let Some(holder) = holder else {
            queue.into_iter().for_each(|delivery| undeliverable(cx, client_id, None, delivery));
            letters.into_iter().for_each(|waiting| undeliverable(cx, client_id, waiting.share, waiting.delivery));
            continue;
        };
        let digest = |delivery: &Delivery| cx.data.migration.digests.get(&delivery.payload);
        let held = holder.in_flight().map(|(_, sent)| sent.clone()).chain(holder.backlog.items().iter());
        let held: BTreeSet<_> = held.filter_map(|delivery| digest(&delivery)).collect();
        let is_new = |delivery: &Delivery| digest(delivery).is_none_or(|digest| !held.contains(digest));
        queue.retain(is_new);
        letters.retain(|waiting| is_winner && !waiting.is_repeat || is_new(&waiting.delivery));
        queue.extend(letters.into_iter().map(|waiting| waiting.delivery));
        let start = if copy.created_at < holder.created_at { 0 } else { holder.queued() };
        sessions::insert_all(cx, holder.id, start, queue);
    }
}

fn undeliverable(cx: &mut Apply<'_>, client_id: &str, share: Option<ShareId>, delivery: Delivery) {
    if let Some(share) = share {
        return sessions::enqueue_shared(cx, share, delivery, &Room::Unlimited);
    }
    cx.out.tell(Effect::Notice(Notice::Dropped(Some(client_id.into()), delivery, DropReason::Ended)));
}

impl SessionCopy {
    pub(super) fn new(owner: &Owner, created_at: Millis, subscriptions: &[Subscription]) -> Self {
        let keys = subscriptions.iter().map(|subscription| subscription.key.clone()).collect();
        Self { owner: owner.clone(), created_at, keys, ..Self::default() }
    }

    /// A session keeps its creation time when it moves. Its userid is missing until the login on the new node ends.
    fn is_same_session(&self, holder: &Session) -> bool {
        let is_same_person = match (&self.owner.userid, &holder.owner.userid) {
            (Some(old), Some(new)) => old == new,
            _ => self.owner.username == holder.owner.username,
        };
        is_same_person && self.created_at == holder.created_at
    }

    /// Whether the same user asked to resume this session, and got a new one because its node was down.
    fn passes_to(&self, holder: &Session, clean_start: bool) -> bool {
        let is_discarded = clean_start && self.created_at < holder.created_at;
        !is_discarded && self.owner.username == holder.owner.username && self.owner.userid == holder.owner.userid
    }
}
