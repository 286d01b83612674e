//! Sparkplug's first topic level, such as `spBv1.0`. RabbitMQ's routing keys have `___` in place of its dot.

const DOT: &str = ".";
const SUBSTITUTE: &str = "___";

/// Turns `spBv1.0/...` into `spBv1___0/...`. Returns `None` for any other topic or filter.
pub fn escape_sparkplug(topic: &str) -> Option<String> {
    replace_in_version(topic, DOT, SUBSTITUTE)
}

/// The inverse of [`escape_sparkplug`].
pub fn unescape_sparkplug(topic: &str) -> Option<String> {
    replace_in_version(topic, SUBSTITUTE, DOT)
}

fn replace_in_version(topic: &str, old: &str, new: &str) -> Option<String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let rest = topic.strip_prefix("spBv").or_else(|| topic.strip_prefix("spAv"))?;
    let (version, _) = rest.split_once('/')?;
    let (major, minor) = version.split_once(old)?;
    (is_number(major) && is_number(minor)).then(|| topic.replacen(old, new, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_version_in_the_first_of_several_levels_changes() {
        for (topic, escaped) in [("spBv1.0/a.b___c", "spBv1___0/a.b___c"), ("spAv12.34/#", "spAv12___34/#")] {
            assert_eq!(escape_sparkplug(topic).as_deref(), Some(escaped));
            assert_eq!(unescape_sparkplug(escaped).as_deref(), Some(topic));
        }
        for other in ["spBv1.0", "spCv1.0/a", "spbv1.0/a", "a/spBv1.0/b", "spBv1.0x/a", "spBv.0/a", "spBv1.0.a"] {
            assert_eq!(escape_sparkplug(other), None, "{other}");
        }
    }
}
