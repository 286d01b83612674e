//! What the backend says that a message is for: the events that it may cause, and whether it may wait.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::EventKind;

/// The User Property or header that names the events that a message may cause, separated by commas.
pub const EVENTS_PROPERTY: &str = "x-ciqadamq-events";
/// The User Property or header that says with `true` that a message is only for connected devices.
pub const ONLINE_ONLY_PROPERTY: &str = "x-ciqadamq-online-only";
/// The properties that hold a [`Purpose`].
pub const PURPOSE_PROPERTIES: [&str; 2] = [EVENTS_PROPERTY, ONLINE_ONLY_PROPERTY];

/// What a message is for. The default is an ordinary message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Purpose {
    /// The events that it may cause.
    pub events: AllowedEvents,
    /// Whether it goes only to the connected subscribers, and is stored nowhere.
    pub is_online_only: bool,
}

/// The events that a message may cause. The default is all. The session log stores the fields in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedEvents {
    /// Whether it may cause a push event.
    pub offline: bool,
    /// Whether it may cause a receipt.
    pub delivered: bool,
}

/// Why a message's [`Purpose`] is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{}", self.as_str())]
pub enum PurposeFault {
    /// A name is not that of an event about one message.
    UnknownEvent,
    /// [`ONLINE_ONLY_PROPERTY`] is repeated, or is neither `true` nor `false`.
    MalformedFlag,
    /// An online-only message has QoS 1 or 2.
    Acknowledged,
    /// An online-only message is to be retained.
    Retained,
    /// An online-only message has an idempotency key, which the log would have to store.
    Keyed,
    /// An online-only message from AMQP reaches no MQTT topic.
    OnlyForQueues,
    /// The message is delayed, and the log keeps no purpose for it.
    Delayed,
}

impl Purpose {
    /// Reads the [`PURPOSE_PROPERTIES`] among a message's properties. Repeated lists of events add up.
    pub fn parse<'a>(properties: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> Result<Self, PurposeFault> {
        let values_of =
            |wanted: &'static str| properties.clone().filter(move |(name, _)| *name == wanted).map(|(_, value)| value);
        let mut lists = values_of(EVENTS_PROPERTY).peekable();
        let events = if lists.peek().is_some() {
            let names = lists.flat_map(|list| list.split(',')).map(str::trim);
            AllowedEvents::new(names.filter(|name| !name.is_empty()))?
        } else {
            AllowedEvents::ALL
        };
        let mut flags = values_of(ONLINE_ONLY_PROPERTY);
        let is_online_only = match (flags.next(), flags.next()) {
            (None | Some("false"), None) => false,
            (Some("true"), None) => true,
            _ => return Err(PurposeFault::MalformedFlag),
        };
        Ok(Self { events, is_online_only })
    }

    /// The fewest properties from which [`Self::parse`] reads this purpose.
    pub fn to_properties(self) -> impl Iterator<Item = (&'static str, String)> {
        let events = (self.events != AllowedEvents::ALL).then(|| (EVENTS_PROPERTY, self.events.to_value()));
        let flag = self.is_online_only.then(|| (ONLINE_ONLY_PROPERTY, true.to_string()));
        events.into_iter().chain(flag)
    }
}

impl AllowedEvents {
    /// A push event and a receipt.
    pub const ALL: Self = Self { offline: true, delivered: true };
    /// Neither of them.
    pub const NONE: Self = Self { offline: false, delivered: false };

    /// Allows only the events with these names.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, PurposeFault> {
        let mut allowed = Self::NONE;
        for name in names {
            match EventKind::named(name) {
                Some(EventKind::Offline) => allowed.offline = true,
                Some(EventKind::Delivered) => allowed.delivered = true,
                Some(EventKind::Presence | EventKind::Dropped) | None => return Err(PurposeFault::UnknownEvent),
            }
        }
        Ok(allowed)
    }

    fn to_value(self) -> String {
        let offline = self.offline.then_some(EventKind::Offline);
        let delivered = self.delivered.then_some(EventKind::Delivered);
        offline.into_iter().chain(delivered).map(EventKind::as_str).collect::<Vec<_>>().join(",")
    }
}

impl Default for AllowedEvents {
    fn default() -> Self {
        Self::ALL
    }
}

impl PurposeFault {
    /// The reason that the publisher gets.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnknownEvent => "the events of a message can only be offline and delivered",
            Self::MalformedFlag => "x-ciqadamq-online-only must be given once, as true or false",
            Self::Acknowledged => "an online-only message must have QoS 0",
            Self::Retained => "an online-only message cannot be retained",
            Self::Keyed => "an online-only message cannot have an idempotency key",
            Self::OnlyForQueues => "an online-only message needs an MQTT topic, because it enters no queue",
            Self::Delayed => "a delayed message cannot be online-only or restrict its events",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, values: &[&str]) -> Result<Purpose, PurposeFault> {
        Purpose::parse(values.iter().map(|value| (name, *value)))
    }

    #[test]
    fn an_empty_list_allows_no_event_and_a_missing_one_allows_all() {
        let events = |values| parse(EVENTS_PROPERTY, values).map(|purpose| purpose.events);
        assert_eq!(events(&[]), Ok(AllowedEvents::ALL));
        assert_eq!(events(&[""]), Ok(AllowedEvents::NONE));
        assert_eq!(events(&[" offline ,"]), Ok(AllowedEvents { offline: true, delivered: false }));
        assert_eq!(events(&["delivered", "offline"]), Ok(AllowedEvents::ALL));
        for name in ["presence", "dropped", "Offline", "none"] {
            assert_eq!(parse(EVENTS_PROPERTY, &[name]), Err(PurposeFault::UnknownEvent), "{name}");
        }
    }

    #[test]
    fn the_flag_is_true_or_false_and_appears_once() {
        assert_eq!(parse(ONLINE_ONLY_PROPERTY, &["false"]), Ok(Purpose::default()));
        for values in [&[""][..], &["1"], &["true", "true"]] {
            assert_eq!(parse(ONLINE_ONLY_PROPERTY, values), Err(PurposeFault::MalformedFlag), "{values:?}");
        }
    }

    #[test]
    fn every_purpose_is_read_back_from_its_properties() {
        for bits in 0..8 {
            let events = AllowedEvents { offline: bits & 1 > 0, delivered: bits & 2 > 0 };
            let purpose = Purpose { events, is_online_only: bits & 4 > 0 };
            let properties: Vec<_> = purpose.to_properties().collect();
            assert_eq!(Purpose::parse(properties.iter().map(|(name, value)| (*name, value.as_str()))), Ok(purpose));
        }
    }
}
