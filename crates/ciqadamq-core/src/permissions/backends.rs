//! Tells a backend's configure permission from a device's.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::Extractor;

use super::Permissions;
use crate::mqtt_exchange;
use crate::pattern::allows;

/// No client can declare a durable queue with such a name.
const RESERVED_PREFIXES: [&str; 3] = ["mqtt-subscription-", "mqtt-will-", "amq."];
/// A sample queue name, which tests a regex that has no literal prefix.
const ORDINARY_NAME: &str = "queue";

impl Permissions {
    /// Whether the configure permission is known to go beyond the names that an MQTT device needs.
    ///
    /// It judges by the names that the regex spells out, so `false` may also mean that this is not known.
    pub fn may_declare_queues(&self) -> bool {
        self.profile.resources.as_ref().is_some_and(|own| goes_beyond_devices(&own.configure))
    }
}

fn goes_beyond_devices(regex: &str) -> bool {
    allows(regex, ORDINARY_NAME) || prefixes(regex).iter().any(|prefix| !is_for_devices(prefix))
}

/// The texts with which a match can start. Empty if there are too many, or if only PCRE can read the regex.
fn prefixes(regex: &str) -> Vec<String> {
    let Ok(parsed) = ParserBuilder::new().unicode(false).utf8(false).build().parse(regex) else { return Vec::new() };
    let found = Extractor::new().extract(&parsed);
    let literals = found.literals().unwrap_or_default();
    literals.iter().map(|literal| String::from_utf8_lossy(literal.as_bytes()).into_owned()).collect()
}

/// A prefix may be shorter than a reserved one, as in `^mqtt-.*`, or in `amq.topic` without a backslash.
fn is_for_devices(prefix: &str) -> bool {
    let is_abbreviation = |reserved: &str| prefix.len() >= "amq".len() && reserved.starts_with(prefix);
    let mut reserved = RESERVED_PREFIXES.into_iter();
    prefix.is_empty()
        || prefix == mqtt_exchange()
        || reserved.any(|reserved| prefix.starts_with(reserved) || is_abbreviation(reserved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regex_that_allows_other_queues_goes_beyond_devices() {
        for regex in [
            ".*",
            ".+",
            "app.*",
            r"^app\.(orders|events)$",
            "^jobs$",
            r"^(amq\.gen.*|celery.*)$",
            r"^(mqtt-subscription-.*|mqtt-ingest)$",
            r"^[a-c]\w+$",
            r"^(?!amq\.)",
        ] {
            assert!(goes_beyond_devices(regex), "{regex}");
        }
    }

    #[test]
    fn a_regex_for_the_queues_of_devices_does_not_go_beyond_devices() {
        for regex in [
            "",
            "^$",
            "(",
            "^mqtt-subscription-.*",
            "mqtt-subscription-.*",
            ".*mqtt-subscription-.*",
            "^mqtt-subscription-u1-.*qos[01]$",
            "^mqtt-(subscription|will)-",
            r"^(amq\.topic|mqtt-.*)$",
            "^(amq.topic|amq.gen.*|mqtt.*)$",
            "^mqtt-subscription-{client_id}qos1$",
        ] {
            assert!(!goes_beyond_devices(regex), "{regex}");
        }
    }
}
