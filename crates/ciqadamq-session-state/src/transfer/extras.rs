//! The extra items of a backup, one at a time. An unpacked queue would take twenty times its memory.

use std::sync::Arc;

use super::backup::{EXTRA_LEN_MAX, LARGE_EXTRA_LEN_MAX, in_parts};
use crate::events::Receipts;
use crate::idempotency::Keys;
use crate::sessions::Share;
use crate::userids::Restrictions;
use crate::{Delivery, SavedExtra};

/// The [`SavedExtra`] items of a backup.
#[derive(Debug)]
pub struct SavedExtras(pub(super) Arc<[Section]>);

#[derive(Debug, Clone)]
pub(super) enum Section {
    Item(SavedExtra),
    Queue(Box<Share>),
    DeclaredGroup(Box<Share>),
    Receipts(Receipts),
    Restrictions(Restrictions),
    Keys(Keys),
}

impl SavedExtras {
    /// Copies one item at a time, in the order in which they must be restored.
    pub fn iter(&self) -> impl Iterator<Item = SavedExtra> + Send + use<> {
        let sections = self.0.clone();
        (0..sections.len()).flat_map(move |at| -> Box<dyn Iterator<Item = SavedExtra> + Send> {
            match sections[at].clone() {
                Section::Item(item) => Box::new(std::iter::once(item)),
                Section::Queue(share) => Box::new(save_queue(*share).into_iter().flatten()),
                Section::DeclaredGroup(group) => Box::new(save_declared_group(*group).into_iter().flatten()),
                Section::Keys(all) => {
                    Box::new(in_parts(all.into_dated(), EXTRA_LEN_MAX).map(SavedExtra::IdempotencyKeys))
                }
                Section::Restrictions(all) => Box::new(save_restrictions(all)),
                Section::Receipts(all) => Box::new(in_parts(all.into_keys(), EXTRA_LEN_MAX).map(SavedExtra::Receipts)),
            }
        })
    }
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

fn save_declared_group(group: Share) -> Option<impl Iterator<Item = SavedExtra>> {
    let declaration = group.declaration?;
    let item = move |messages: Vec<Delivery>| {
        let Some(work) = &group.work else {
            return SavedExtra::DeclaredGroup(group.key.clone(), declaration, messages);
        };
        let messages = messages.into_iter().map(|delivery| {
            let parked = delivery.job().and_then(|job| work.scheduler.parked(job.place));
            (delivery, parked)
        });
        SavedExtra::WorkQueue(group.key.clone(), (declaration, work.scheduler.status().settings), messages.collect())
    };
    Some(group.backlog.into_parts(EXTRA_LEN_MAX).map(item))
}

fn save_restrictions(all: Restrictions) -> impl Iterator<Item = SavedExtra> {
    let bans = in_parts(all.bans.into_entries(), EXTRA_LEN_MAX).map(SavedExtra::Bans);
    bans.chain(in_parts(all.logouts.into_entries(), EXTRA_LEN_MAX).map(SavedExtra::Logouts))
}
