//! The trail of a message in a named queue: its address and its deaths, from version 4 on. The order of fields is part
//! of the format.
//!
//! The state cannot read a message's content, so it keeps here what it needs to route the message again.

use ciqadamq_core::{Address, DeadLettering, Death, DeathReason, ExchangeName, Provenance};
use serde::{Deserialize, Serialize};

use super::route::Via;
use crate::{Delivery, Millis, PayloadId};

/// Orders the messages of one priority. The place of a new message is its payload's identifier and 0.
pub(crate) type Place = (PayloadId, u32);

/// Orders the messages of a queue: the highest priority first, and then by [`Place`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Order {
    /// 0 for the highest priority.
    rank: u8,
    anchor: PayloadId,
    offset: u32,
}

impl Order {
    pub(crate) const FIRST: Self = Self { rank: 0, anchor: PayloadId(0), offset: 0 };

    pub(crate) fn new(level: u8, (anchor, offset): Place) -> Self {
        Self { rank: u8::MAX - level, anchor, offset }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trail {
    pub(crate) via: Via,
    /// `None` for a message from MQTT.
    pub(crate) body_bytes: Option<u32>,
    /// Set for a dead letter, and in a queue that has dead-lettering.
    pub(crate) address: Option<Address>,
    /// The latest death comes first.
    pub(crate) deaths: Vec<Death>,
    /// Set for a dead letter, whose payload is older than its place.
    pub(crate) place: Option<Place>,
    /// Version 5 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) marks: Marks,
}

/// The part of a [`Trail`] that version 5 adds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The priority that it was published with.
    pub(crate) priority: u8,
    /// Its priority in its current queue.
    pub(crate) level: u8,
    /// See [`Provenance::mqtt_key`].
    pub(crate) mqtt_key: Option<Box<str>>,
    pub(crate) gap: Option<Gap>,
}

/// The fields that a dead letter lacks, if a policy has given its queue a dead-letter exchange after the message had
/// entered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Gap {
    /// The exchange and the key in its [`Death`].
    Origin,
    /// Both of those, and the key that the letter is routed with.
    OriginAndKey,
}

impl Trail {
    /// Gives the trail an empty address, until [`Self::close_gap`] brings the real one.
    pub(crate) fn open_gap(&mut self, target: &DeadLettering) {
        self.address = Some(Address::new(ExchangeName::Default, ""));
        self.marks.gap = Some(if target.key.is_some() { Gap::Origin } else { Gap::OriginAndKey });
    }

    pub(crate) fn close_gap(&mut self, origin: &Address, priority: u8) {
        let Some(gap) = self.marks.gap.take() else { return };
        self.marks.priority = priority;
        if let Some(address) = self.address.as_mut().filter(|_| gap == Gap::OriginAndKey) {
            address.key.clone_from(&origin.key);
        }
        if let Some(death) = self.deaths.first_mut() {
            death.exchange.clone_from(&origin.exchange);
            death.key.clone_from(&origin.key);
        }
        if origin.exchange == ExchangeName::Mqtt {
            self.via = Via::Relay;
        }
    }

    /// The trail of the dead letter that a queue makes of this message.
    pub(crate) fn after_death(
        &self,
        queue: &str,
        target: &DeadLettering,
        reason: DeathReason,
        now: Millis,
        deaths_max: usize,
    ) -> Option<Self> {
        let Address { exchange, key, headers } = self.address.clone()?;
        let address = Address {
            exchange: target.exchange.clone(),
            key: target.key.clone().unwrap_or_else(|| key.clone()),
            headers,
        };
        let mut deaths = self.deaths.clone();
        let mut death = match deaths.iter().position(|death| *death.queue == *queue && death.reason == reason) {
            Some(earlier) => deaths.remove(earlier),
            None => {
                Death { queue: queue.into(), reason, count: 0, at: now, exchange, key, is_first: deaths.is_empty() }
            }
        };
        death.count += 1;
        deaths.insert(0, death);
        if deaths.len() > deaths_max {
            deaths.remove(deaths.iter().rposition(|death| !death.is_first)?);
        }
        let via = if self.via == Via::Other { Via::Other } else { Via::Relay };
        let marks = Marks { level: 0, ..self.marks.clone() };
        Some(Self { via, body_bytes: self.body_bytes, address: Some(address), deaths, place: None, marks })
    }

    /// Whether the dead letter could circle for ever without a client's help, if it entered this queue.
    pub(crate) fn would_circle(&self, queue: &str, deaths_max: usize) -> bool {
        // A full list keeps the first death. If that was a rejection, the list has room for only `deaths_max - 1`
        // automatic deaths.
        self.automatic_deaths().count() >= deaths_max - 1 || self.automatic_deaths().any(|death| *death.queue == *queue)
    }

    /// The message's deaths since a client last rejected it.
    pub(crate) fn automatic_deaths(&self) -> impl Iterator<Item = &Death> {
        self.deaths.iter().take_while(|death| death.reason != DeathReason::Rejected)
    }
}

impl Delivery {
    /// How a message has reached its named queue.
    pub fn provenance(&self) -> Provenance {
        let mut provenance = Provenance::default();
        if let Some(trail) = self.trail() {
            let address = trail.address.as_ref().filter(|_| self.is_dead_letter());
            provenance.is_relayed = trail.via == Via::Relay;
            provenance.readdressed = address.map(|address| (address.exchange.clone(), address.key.clone()));
            provenance.deaths.clone_from(&trail.deaths);
            provenance.mqtt_key.clone_from(&trail.marks.mqtt_key);
        }
        provenance
    }

    /// Whether another queue has given it up. Its publisher's expiry then no longer applies.
    pub fn is_dead_letter(&self) -> bool {
        self.trail().is_some_and(|trail| !trail.deaths.is_empty())
    }

    pub(crate) fn last_death(&self) -> Option<&Death> {
        self.trail()?.deaths.first()
    }

    pub(crate) fn place(&self) -> Place {
        self.own_place().unwrap_or((self.payload, 0))
    }

    /// The place of a dead letter or of a message in a work queue, which does not follow from its payload.
    pub(crate) fn own_place(&self) -> Option<Place> {
        self.job().map(|job| (PayloadId(job.place), 0)).or_else(|| self.trail()?.place)
    }

    pub(crate) fn order(&self) -> Order {
        Order::new(self.level(), self.place())
    }

    /// See [`Marks::level`].
    pub(crate) fn level(&self) -> u8 {
        self.trail().map_or(0, |trail| trail.marks.level)
    }

    /// The message as it enters a queue with this `x-max-priority`.
    pub(crate) fn with_level_up_to(self, priority_max: u8) -> Self {
        let level = self.trail().map_or(0, |trail| trail.marks.priority.min(priority_max));
        if level == self.level() { self } else { self.with_changed_trail(|trail| trail.marks.level = level) }
    }

    /// A dead letter as it reaches a queue on this route.
    pub(crate) fn arriving(self, via: Via) -> Self {
        if via == Via::Other {
            return self;
        }
        self.with_changed_trail(|trail| {
            trail.via = via;
            trail.marks.mqtt_key = trail.address.as_ref().map(|address| address.key.clone());
        })
    }

    pub(crate) fn with_changed_trail(self, change: impl FnOnce(&mut Trail)) -> Self {
        let mut trail = self.trail().cloned().unwrap_or_default();
        change(&mut trail);
        self.with_trail(trail)
    }

    /// The part of its size that does not count against `x-max-length-bytes`.
    pub(crate) fn envelope_bytes(&self) -> u64 {
        let body_bytes = self.trail().and_then(|trail| trail.body_bytes);
        body_bytes.map_or(0, |body_bytes| self.size.saturating_sub(body_bytes).into())
    }
}
