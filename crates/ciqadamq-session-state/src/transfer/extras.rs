//! The extra items of a backup, one at a time. A list of all of them would take more memory than the state, and an
//! unpacked queue twenty times as much.

use std::collections::BTreeMap;
use std::sync::Arc;

use ciqadamq_core::ExchangeName;

use super::backup::{EXTRA_LEN_MAX, LARGE_EXTRA_LEN_MAX, in_parts};
use crate::amqp::NamedQueue;
use crate::collections::Table;
use crate::idempotency::Keys;
use crate::sessions::{Role, Share};
use crate::state::Data;
use crate::streams::next_in;
use crate::userids::Restrictions;
use crate::{Creator, Delivery, Owner, SavedCreation, SavedExtra, gaps};

/// The [`SavedExtra`] items of a backup.
#[derive(Debug)]
pub struct SavedExtras(pub(super) Arc<Data>);

/// The items of one kind. The iterator owns a copy of its table, which shares its values with the state.
type Section = Box<dyn Iterator<Item = SavedExtra> + Send>;

/// The sections in the order in which they must be restored.
const SECTIONS: [fn(&Data) -> Section; 18] = [
    streams,
    cursors,
    delayed,
    policies,
    topology,
    routing_headers,
    // The queues' messages may expire during the restore, and must then follow these dead letters.
    |data| dead_letters(data, data.rules.holds_letters_during_restore),
    |data| Box::new(shares(data).filter_map(save_queue).flatten()),
    traffic,
    |data| Box::new(lasting_groups(data).flat_map(save_lasting_group)),
    roles,
    |data| Box::new(save_restrictions(Restrictions::clone(&data.restrictions))),
    |data| Box::new(in_parts(data.reports.receipts.clone().into_keys(), EXTRA_LEN_MAX).map(SavedExtra::Receipts)),
    |data| Box::new(in_parts(Keys::clone(&data.keys).into_dated(), EXTRA_LEN_MAX).map(SavedExtra::IdempotencyKeys)),
    |data| collected(in_parts(gaps::subscriptions(data), EXTRA_LEN_MAX).map(SavedExtra::EpochSubscriptions)),
    stubs,
    creations,
    |data| dead_letters(data, !data.rules.holds_letters_during_restore),
];

impl SavedExtras {
    /// Copies one item at a time, in the order in which they must be restored.
    pub fn iter(&self) -> impl Iterator<Item = SavedExtra> + Send + use<> {
        let data = self.0.clone();
        SECTIONS.into_iter().flat_map(move |section| section(&data))
    }
}

/// Copies a whole section at once. That suits one whose items are much smaller than their source, such as the Client
/// Identifiers of sessions.
fn collected(items: impl Iterator<Item = SavedExtra>) -> Section {
    Box::new(Vec::from_iter(items).into_iter())
}

fn shares(data: &Data) -> impl Iterator<Item = Share> + Send + use<> {
    Table::clone(&data.shares).into_entries().map(|(_, share)| share)
}

fn streams(data: &Data) -> Section {
    Box::new(Table::clone(&data.streams.by_filter).into_entries().flat_map(|(filter, stream)| {
        let item = |part| SavedExtra::Stream(filter.clone(), part);
        collected(in_parts(stream.broadcasts().cloned(), EXTRA_LEN_MAX).map(item))
    }))
}

fn cursors(data: &Data) -> Section {
    let cursors = data.sessions.values().filter_map(|session| {
        let next = next_in(&data.streams.unread_lanes(session), session.cursor)?;
        Some((session.client_id.clone(), next.delivery.payload, session.keeps_backlog))
    });
    collected(in_parts(cursors, EXTRA_LEN_MAX).map(SavedExtra::Cursors))
}

fn delayed(data: &Data) -> Section {
    Box::new(Table::clone(&data.delayed).into_entries().map(|(delayed, message)| {
        let delivery = Delivery {
            payload: delayed.payload,
            size: message.size,
            expires_at: delayed.due_at,
            ..Delivery::default()
        };
        match &message.owner {
            Some(owner) => SavedExtra::OwnedDelayed(message.topic, delivery, Owner::clone(owner)),
            None => SavedExtra::Delayed(message.topic, delivery),
        }
    }))
}

fn policies(data: &Data) -> Section {
    let all = data.queue_policies.all.clone().into_entries();
    Box::new(all.map(|(name, compiled)| SavedExtra::Policy(name, compiled.policy)))
}

/// The exchanges, declarations and bindings. They precede the queues' messages, which may expire during the restore and
/// must then find their route.
fn topology(data: &Data) -> Section {
    // Options need version 5, which knows the creator of every queue that it has declared.
    let needs_full_declaration = |queue: &NamedQueue| queue.extension.creator != Creator::Unknown;
    let is_plain = |queue: &NamedQueue| queue.dead_lettering.is_none() && !needs_full_declaration(queue);
    if data.exchanges.is_empty()
        && data.queue_policies.all.is_empty()
        && data.queues().all(|(_, queue)| is_plain(queue))
    {
        return Box::new(std::iter::empty());
    }
    let exchanges = data.exchanges.declared.clone().into_entries();
    let exchanges = exchanges.map(|(name, settings)| SavedExtra::Exchange(ExchangeName::Named(name), settings));
    let declarations = shares(data).filter_map(move |share| {
        let queue = share.queue.as_deref()?;
        let name = share.key.filter.clone();
        let declaration = queue.declaration();
        let options = declaration.options;
        Some(match needs_full_declaration(queue) {
            true => SavedExtra::FullDeclaration(name, declaration, options, queue.extension.creator.clone()),
            false => SavedExtra::Declaration(name, declaration),
        })
    });
    let bindings = data.exchanges.bindings.clone().into_entries().flat_map(|(destination, bindings)| {
        in_parts(bindings.into_iter(), LARGE_EXTRA_LEN_MAX)
            .map(move |part| SavedExtra::Bindings(destination.clone(), part))
    });
    Box::new(exchanges.chain(declarations).chain(bindings))
}

fn routing_headers(data: &Data) -> Section {
    let all = Table::clone(&data.routing_headers).into_entries();
    Box::new(all.map(|(payload, routing)| SavedExtra::RoutingHeaders(payload, routing)))
}

/// The dead letters have two places in the order. `is_due` says whether the rules choose this one.
fn dead_letters(data: &Data, is_due: bool) -> Section {
    let letters = if is_due { data.save_letters(LARGE_EXTRA_LEN_MAX) } else { Vec::new() };
    Box::new(letters.into_iter().map(SavedExtra::DeadLetters))
}

fn traffic(data: &Data) -> Section {
    let saves_workers = data.rules.saves_workers;
    Box::new(shares(data).filter_map(move |share| {
        let queue = share.queue.as_deref().filter(|queue| saves_workers && queue.has_had_worker())?;
        Some(SavedExtra::Traffic(share.key.filter.clone(), queue.extension.traffic))
    }))
}

/// The group members that are ordinary users, the trusted sessions, and then the input queues among those.
fn roles(data: &Data) -> Section {
    let members =
        data.sessions.values().filter(|session| session.standing.role == Role::User && !session.shares.is_empty());
    let members = in_parts(members.map(|session| session.client_id.clone()), EXTRA_LEN_MAX);
    let trusted = data.sessions.values().filter(|session| data.rules.saves_workers && session.is_trusted());
    let receivers = trusted.filter(|session| session.is_persistent && !session.subscriptions.is_empty());
    let receivers = in_parts(receivers.map(|session| session.client_id.clone()), EXTRA_LEN_MAX);
    let inputs = data.sessions.values().filter(|session| session.is_input_queue);
    let inputs = in_parts(inputs.map(|session| session.client_id.clone()), EXTRA_LEN_MAX);
    let roles = members.map(SavedExtra::OrdinaryMembers).chain(receivers.map(SavedExtra::TrustedSessions));
    collected(roles.chain(inputs.map(SavedExtra::InputSessions)))
}

fn stubs(data: &Data) -> Section {
    let all = Table::clone(&data.stubs).into_entries();
    let stubs = all.map(|(id, (payload, size))| (id, Delivery { payload, size, ..Delivery::default() }));
    Box::new(in_parts(stubs, EXTRA_LEN_MAX).map(SavedExtra::Stubs))
}

fn creations(data: &Data) -> Section {
    let all = Table::clone(&data.creations).into_entries().map(|(resource, by)| SavedCreation(resource, by));
    Box::new(in_parts(all, LARGE_EXTRA_LEN_MAX).map(SavedExtra::Creations))
}

/// The groups that outlive their members, with copies of the QoS 2 messages that their members have not confirmed.
///
/// A restored session does not know which group a message came from, so it could not return it when it ends.
fn lasting_groups(data: &Data) -> impl Iterator<Item = Share> + use<> {
    let lasting = data.shares.iter().filter(|(_, share)| share.is_lasting());
    let mut groups: BTreeMap<_, _> = lasting.map(|(id, group)| (*id, group.clone())).collect();
    let slots = data.sessions.values().flat_map(|session| session.window.slots().iter());
    for slot in slots.filter(|slot| !slot.is_received) {
        if let Some(source) = slot.delivery.source()
            && let Some(group) = groups.get_mut(&source.share)
        {
            group.backlog.append_in_order(slot.delivery.with(source.qos, source.retain, &[]), data.rules);
        }
    }
    groups.into_values()
}

fn save_queue(share: Share) -> Option<impl Iterator<Item = SavedExtra>> {
    let queue = share.queue.as_deref()?;
    let settings = queue.declaration().settings;
    let mut keys = Vec::from_iter(queue.bindings.iter().cloned()).into_iter();
    let has_addresses = queue.dead_lettering.is_some() || share.backlog.items().sums().history_bytes > 0;
    let mut messages = share.backlog.into_parts(if has_addresses { LARGE_EXTRA_LEN_MAX } else { EXTRA_LEN_MAX });
    Some(std::iter::from_fn(move || {
        let messages = messages.next().or_else(|| (keys.len() > 0).then(Vec::new))?;
        let keys = keys.by_ref().take(EXTRA_LEN_MAX).collect();
        Some(SavedExtra::Queue(share.key.filter.clone(), settings.clone(), keys, messages))
    }))
}

fn save_lasting_group(group: Share) -> impl Iterator<Item = SavedExtra> {
    let item = move |messages: Vec<Delivery>| {
        let Some(declaration) = group.declaration else {
            return SavedExtra::InputGroup(group.key.clone(), messages);
        };
        let Some(work) = &group.work else {
            return SavedExtra::DeclaredGroup(group.key.clone(), declaration, messages);
        };
        let messages = messages.into_iter().map(|delivery| {
            let parked = delivery.job().and_then(|job| work.scheduler.parked(job.place));
            (delivery, parked)
        });
        SavedExtra::WorkQueue(group.key.clone(), (declaration, work.scheduler.status().settings), messages.collect())
    };
    group.backlog.into_parts(EXTRA_LEN_MAX).map(item)
}

fn save_restrictions(all: Restrictions) -> impl Iterator<Item = SavedExtra> {
    let bans = in_parts(all.bans.into_entries(), EXTRA_LEN_MAX).map(SavedExtra::Bans);
    bans.chain(in_parts(all.logouts.into_entries(), EXTRA_LEN_MAX).map(SavedExtra::Logouts))
}
