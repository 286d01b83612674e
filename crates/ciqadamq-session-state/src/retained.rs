//! Retained Messages, and the search for those that match a filter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use ciqadamq_core::filter_matches;
use serde::{Deserialize, Serialize};

use crate::apply::Apply;
use crate::collections::{Owned, Table, owner};
use crate::state::Index;
use crate::store::{Quota, user_key};
use crate::timers::Timer;
use crate::types::after;
use crate::{Delivery, Message, Millis, Owner, Refusal, Retain, State, publish, store};

owner!(ByRetained);

/// A search with fewer visits than this costs about as much as the subscription that causes it.
pub const SHORT_SEARCH_VISITS: usize = 16;
/// A visit counts once more for this many bytes of its topic and filter, which it compares and copies.
const BYTES_PER_VISIT: usize = 256;

/// The Retained Message of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retained {
    /// The message at its publisher's QoS. It expires when its retention ends.
    pub delivery: Delivery,
    /// How long a copy may wait in a queue.
    pub queue_expiry_secs: u32,
    /// The login that it counts against.
    pub owner: Option<Box<Owner>>,
}

/// The result of one step of a search through the Retained Messages.
#[derive(Debug, PartialEq, Eq)]
pub struct SearchStep {
    /// The topics that the step has looked at. A long one counts as several.
    pub visits: usize,
    /// The topic after which the next step continues. `None` if the search is complete.
    pub resume_after: Option<Box<str>>,
}

impl State {
    /// The Retained Message of a topic, even if it has expired.
    pub fn retained_at(&self, topic: &str) -> Option<&Retained> {
        self.data.retained.get(topic)
    }

    /// The topics of the Retained Messages that count against each user name.
    pub fn retained_by_user(&self) -> &BTreeMap<Box<str>, BTreeSet<Box<str>>> {
        &self.index.retained_by_user
    }

    /// The number of topics in [`Self::retained_by_user`].
    pub fn retained_owned(&self) -> usize {
        *self.index.retained_owned
    }

    /// The unexpired Retained Messages that match a valid filter, in topic order.
    ///
    /// One call of the iterator can visit every topic. [`Self::search_retained`] limits that work.
    pub fn retained<'a>(&'a self, filter: &str, now: Millis) -> impl Iterator<Item = (&'a str, &'a Retained)> {
        self.retained_visits(filter, "", now).filter_map(|(topic, retained)| Some((topic, retained?)))
    }

    /// Passes the unexpired matches after a topic to `found`, until the search has made `visits_max` visits.
    pub fn search_retained(
        &self,
        filter: &str,
        after: &str,
        visits_max: usize,
        now: Millis,
        mut found: impl FnMut(&Retained),
    ) -> SearchStep {
        search(&self.data.retained, filter, after, visits_max, |retained| {
            if retained.delivery.expires_at > now {
                found(retained);
            }
        })
    }

    /// All Retained Messages, including those under `$` topics.
    pub fn all_retained(&self) -> impl ExactSizeIterator<Item = (&str, &Retained)> {
        self.data.retained.iter().map(|(topic, retained)| (&**topic, retained))
    }

    /// Continues [`Self::retained`] after a topic. It also yields the topics that it rejects, so that a caller can limit
    /// the work.
    pub fn retained_visits<'a>(
        &'a self,
        filter: &str,
        after: &str,
        now: Millis,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Retained>)> {
        let all = visits_after(&self.data.retained, filter, after);
        all.map(move |(topic, retained)| (topic, retained.filter(|retained| retained.delivery.expires_at > now)))
    }
}

/// Passes the matches after a topic to `found`, until the search has made `visits_max` visits.
pub(crate) fn search(
    all: &Table<Box<str>, Retained>,
    filter: &str,
    after: &str,
    visits_max: usize,
    mut found: impl FnMut(&Retained),
) -> SearchStep {
    let mut visits = 0;
    for (topic, retained) in visits_after(all, filter, after) {
        retained.into_iter().for_each(&mut found);
        visits += 1 + (topic.len() + filter.len()) / BYTES_PER_VISIT;
        if visits >= visits_max {
            return SearchStep { visits, resume_after: Some(topic.into()) };
        }
    }
    SearchStep { visits, resume_after: None }
}

/// Every topic after `after` that the search looks at, in order, with its message if it matches.
///
/// The search skips each subtree that a literal level of the filter rules out.
pub(crate) fn visits_after<'a>(
    all: &'a Table<Box<str>, Retained>,
    filter: &str,
    after: &str,
) -> impl Iterator<Item = (&'a str, Option<&'a Retained>)> {
    let mut rest = Some(all.range_from(Excluded(after)));
    std::iter::from_fn(move || {
        let (topic, retained) = rest.as_mut()?.next()?;
        if filter_matches(filter, topic) {
            return Some((&**topic, Some(retained)));
        }
        rest = next_candidate(filter, topic).map(|next| all.range_from(Included(&*next)));
        Some((&**topic, None))
    })
}

/// A lower limit for the matches after `topic`, which does not match. `None` if there are no more.
fn next_candidate(filter: &str, topic: &str) -> Option<String> {
    let (mut wanted, mut offset) = (filter.split('/'), 0);
    for level in topic.split('/') {
        let parent = &topic[..offset];
        // `0` is the character after `/`.
        let after_parent = || parent.strip_suffix('/').map(|parent| [parent, "0"].concat());
        match wanted.next() {
            None => return after_parent(),
            Some("#") => break,
            Some(literal) if literal != "+" && literal != level => {
                let starts = [[parent, literal].concat(), [parent, literal, "/"].concat()];
                return starts.into_iter().find(|start| **start > *topic).or_else(after_parent);
            }
            Some(_) => offset += level.len() + 1,
        }
    }
    Some([topic, "\0"].concat())
}

pub(crate) fn retain(cx: &mut Apply<'_>, message: &Message, delivery: &Delivery, since: Millis) {
    let Retain::Set { expiry_secs, owner } = &message.retain else { return };
    clear_retained(cx, &message.topic);
    let retained = Retained {
        delivery: Delivery { expires_at: after(since, *expiry_secs), ..delivery.clone() },
        queue_expiry_secs: publish::session_expiry_secs(cx, message),
        owner: owner.clone().map(Box::new),
    };
    insert_retained(cx, &message.topic, retained);
}

/// The topic must have none.
pub(crate) fn insert_retained(cx: &mut Apply<'_>, topic: &str, retained: Retained) {
    debug_assert!(!cx.data.retained.contains_key(topic));
    index_retained(cx.index, topic, &retained);
    cx.data.retained.edit().insert(topic.into(), retained);
}

pub(crate) fn index_retained(index: &mut Index, topic: &str, Retained { delivery, owner, .. }: &Retained) {
    index.payloads.hold(delivery.payload, delivery.size);
    index.charges.add_kept_message(topic, owner.as_deref());
    index.timers.set(Timer::Retained(topic.into()), delivery.expires_at);
    if let Some(owner) = owner {
        *index.retained_owned.edit() += 1;
        index.retained_by_user.edit().entry(owner.username.clone()).or_default().insert(topic.into());
        index.retained_by_userid.edit().extend(userid_key(owner, topic));
        index.accounts.add_owned(&owner.username, delivery.size);
    }
}

pub(crate) fn clear_retained(cx: &mut Apply<'_>, topic: &str) {
    let Some(Retained { delivery, owner, .. }) = cx.data.retained.edit().remove(topic) else { return };
    *cx.index.retained_owned.edit() -= usize::from(owner.is_some());
    cx.out.unused.push(delivery.payload);
    cx.index.charges.remove_kept_message(topic, owner.as_deref());
    cx.index.timers.cancel(Timer::Retained(topic.into()), delivery.expires_at);
    let Some(owner) = owner else { return };
    cx.index.accounts.remove_owned(&owner.username, delivery.size);
    userid_key(&owner, topic).inspect(|key| _ = cx.index.retained_by_userid.edit().remove(key));
    if let Some(topics) = cx.index.retained_by_user.edit().get_mut(&owner.username)
        && topics.remove(topic)
        && topics.is_empty()
    {
        cx.index.retained_by_user.edit().remove(&owner.username);
    }
}

/// The first topic whose Retained Message belongs to a userid.
pub(crate) fn first_retained_of(cx: &Apply<'_>, userid: &str) -> Option<Box<str>> {
    let key = user_key(userid);
    let candidates = cx.index.retained_by_userid.range((key, Box::default())..).take_while(|(found, _)| *found == key);
    let owner_of = |topic: &str| cx.data.retained.get(topic)?.owner.as_deref();
    candidates.map(|(_, topic)| topic).find(|topic| owner_of(topic).is_some_and(|by| by.has_userid(userid))).cloned()
}

fn userid_key(owner: &Owner, topic: &str) -> Option<(u64, Box<str>)> {
    Some((user_key(owner.userid.as_deref()?), topic.into()))
}

/// Applies the limits of a user's Retained Messages.
pub(crate) fn check_retained(cx: &Apply<'_>, message: &Message, quota: Quota) -> Result<(), Refusal> {
    let Retain::Set { owner: Some(owner), .. } = &message.retain else { return Ok(()) };
    if !cx.data.rules.limits_delayed_retained && matches!(quota, Quota::Delayed { .. }) {
        return Ok(());
    }
    let count_max = cx.limits.retained_per_user as usize;
    let topics = cx.index.retained_by_user.get(&owner.username);
    let is_own = topics.is_some_and(|topics| topics.contains(&message.topic));
    let replaced = cx.data.retained.get(&message.topic).filter(|_| is_own);
    let is_counted_out = !is_own && count_max > 0 && topics.is_some_and(|topics| topics.len() >= count_max);
    let grows = replaced.is_none_or(|replaced| replaced.delivery.size < message.size.get());
    if is_counted_out || grows && store::owns_too_much(cx, &owner.username) {
        return Err(Refusal::TooManyRetained);
    }
    Ok(())
}
