//! The topics and routing keys of the broker's events about users. Only superusers may use them.

use crate::EventKind;

pub(crate) const FIRST_LEVEL: &str = "$events";
/// AMQP consumers cannot tell these apart, because a topic reaches them with dots for its slashes.
const SEPARATORS: [char; 2] = ['/', '.'];
const WILDCARDS: [&str; 3] = ["+", "*", "#"];

/// Whether a Topic Name or a routing key can be mistaken for an event, or a Topic Filter or a binding key can match
/// one.
///
/// Slashes and dots both count as separators. A filter must be without its `$share` prefix.
pub fn names_event(key: &str) -> bool {
    let rest = key.strip_prefix(FIRST_LEVEL).and_then(|rest| rest.strip_prefix(SEPARATORS));
    let second_level = rest.and_then(|rest| rest.split(SEPARATORS).next());
    second_level.is_some_and(|level| EventKind::named(level).is_some_and(is_guarded) || WILDCARDS.contains(&level))
}

/// Whether a Topic Name lies below `$events` or `$SYS`, whose subscribers take a message for the broker's own.
///
/// Slashes and dots both count as separators.
pub fn is_reserved_topic(topic: &str) -> bool {
    matches!(topic.split(SEPARATORS).next(), Some(FIRST_LEVEL | "$SYS"))
}

/// Whether only superusers may use the events of a kind. A new kind does not compile until it is listed here.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn is_guarded(kind: EventKind) -> bool {
    match kind {
        EventKind::Offline | EventKind::Delivered | EventKind::Presence | EventKind::Dropped => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_event_is_recognized() {
        for level in EventKind::ALL.iter().map(|kind| kind.as_str()).chain(["+", "*", "#"]) {
            for first in ["/", "."] {
                for rest in ["", "/u2", ".u2", ".u2/more"] {
                    let key = format!("$events{first}{level}{rest}");
                    assert!(names_event(&key), "{key}");
                }
            }
        }
    }

    #[test]
    fn other_keys_are_not_events() {
        for key in ["", "#", "$events", "$events/other", "$events.presences", "$eventspresence", "a/$events/presence"] {
            assert!(!names_event(key), "{key}");
        }
    }
}
