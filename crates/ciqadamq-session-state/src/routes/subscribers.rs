//! The subscribers of one filter, in order.

use std::collections::BTreeMap;

use super::Subscriber;
use crate::Options;

/// Most filters have a few subscribers, for which a tree would waste memory.
const FEW_MAX: usize = 16;

#[derive(Debug)]
pub(super) enum Subscribers {
    Few(Vec<(Subscriber, Options)>),
    Many(BTreeMap<Subscriber, Options>),
}

impl Subscribers {
    pub(super) fn of(subscriber: Subscriber, options: Options) -> Self {
        Self::Few(vec![(subscriber, options)])
    }

    pub(super) fn get(&self, subscriber: Subscriber) -> Option<&Options> {
        match self {
            Self::Few(all) => all.iter().find(|(known, _)| *known == subscriber).map(|(_, options)| options),
            Self::Many(all) => all.get(&subscriber),
        }
    }

    pub(super) fn insert(&mut self, subscriber: Subscriber, options: Options) {
        match self {
            Self::Many(all) => drop(all.insert(subscriber, options)),
            Self::Few(all) => match all.binary_search_by_key(&subscriber, |(known, _)| *known) {
                Ok(at) => all[at].1 = options,
                Err(_) if all.len() == FEW_MAX => {
                    *self = Self::Many(all.drain(..).chain([(subscriber, options)]).collect())
                }
                Err(at) => {
                    all.reserve_exact(1);
                    all.insert(at, (subscriber, options));
                }
            },
        }
    }

    pub(super) fn remove(&mut self, subscriber: Subscriber) {
        match self {
            Self::Few(all) => all.retain(|(known, _)| *known != subscriber),
            Self::Many(all) => drop(all.remove(&subscriber)),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Subscriber, &Options)> {
        let (few, many) = match self {
            Self::Few(all) => (all.as_slice(), None),
            Self::Many(all) => (&[][..], Some(all)),
        };
        let few = few.iter().map(|(subscriber, options)| (*subscriber, options));
        few.chain(many.into_iter().flatten().map(|(subscriber, options)| (*subscriber, options)))
    }
}

impl PartialEq for Subscribers {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Subscribers {}
