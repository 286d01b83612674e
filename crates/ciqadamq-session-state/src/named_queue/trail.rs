//! What a message in a named queue remembers of its way, from version 4 on. The order of fields is part of the format.
//!
//! The state cannot read a message's content, so it keeps here what it needs to route the message again.

use ciqadamq_core::{Address, DeadLettering, Death, DeathReason, Provenance};
use serde::{Deserialize, Serialize};

use crate::exchange::Via;
use crate::{Delivery, Millis, PayloadId};

/// Orders the messages of a queue. A new message has its payload and 0.
pub(crate) type Place = (PayloadId, u32);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trail {
    pub(crate) via: Via,
    /// `None` for a message from MQTT.
    pub(crate) body_bytes: Option<u32>,
    /// Set for a dead letter, and in a queue that has dead-lettering.
    pub(crate) address: Option<Address>,
    /// The latest comes first.
    pub(crate) deaths: Vec<Death>,
    /// Set for a dead letter, whose payload is older than its place.
    pub(crate) place: Option<Place>,
}

impl Trail {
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
        Some(Self { via, body_bytes: self.body_bytes, address: Some(address), deaths, place: None })
    }

    /// Whether the dead letter could circle for ever without a client's help, if it entered this queue.
    pub(crate) fn would_circle(&self, queue: &str, deaths_max: usize) -> bool {
        // The first death is never forgotten, so it may be the only rejection among a full list.
        self.automatic_deaths().count() >= deaths_max - 1 || self.automatic_deaths().any(|death| *death.queue == *queue)
    }

    /// Its deaths since a client last rejected it.
    pub(crate) fn automatic_deaths(&self) -> impl Iterator<Item = &Death> {
        self.deaths.iter().take_while(|death| death.reason != DeathReason::Rejected)
    }
}

impl Delivery {
    /// How a message of a named queue has reached it.
    pub fn provenance(&self) -> Provenance {
        let mut provenance = Provenance::default();
        if let Some(trail) = self.trail() {
            let address = trail.address.as_ref().filter(|_| self.is_dead_letter());
            provenance.is_relayed = trail.via == Via::Relay;
            provenance.readdressed = address.map(|address| (address.exchange.clone(), address.key.clone()));
            provenance.deaths.clone_from(&trail.deaths);
        }
        provenance
    }

    /// Whether another queue has given it up. Its publisher's expiry then no longer applies.
    pub fn is_dead_letter(&self) -> bool {
        self.trail().is_some_and(|trail| !trail.deaths.is_empty())
    }

    pub(crate) fn place(&self) -> Place {
        self.trail().and_then(|trail| trail.place).unwrap_or((self.payload, 0))
    }

    /// The part of its size that does not count against `x-max-length-bytes`.
    pub(crate) fn envelope_bytes(&self) -> u64 {
        let body_bytes = self.trail().and_then(|trail| trail.body_bytes);
        body_bytes.map_or(0, |body_bytes| self.size.saturating_sub(body_bytes).into())
    }
}
