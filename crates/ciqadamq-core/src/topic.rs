//! Validates, matches and compares Topic Names and Topic Filters.
//!
//! MQTT 5.0 §4.7, which 3.1.1 shares. Everything works level by level on the strings themselves, without allocation:
//! the publish path runs through here.

use thiserror::Error;

/// Longest topic name or filter, in bytes (the length prefix in a packet has two bytes).
const BYTES_MAX: usize = 65_535;

/// Why a Topic Name may not be published to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TopicNameFault {
    /// no character at all (MQTT-4.7.3-1)
    #[error("empty topic name")]
    Empty,
    /// `+` or `#` (MQTT-3.3.2-2)
    #[error("wildcard in a topic name")]
    Wildcard,
    /// U+0000 (MQTT-4.7.3-2)
    #[error("U+0000 in a topic name")]
    Nul,
    /// over 65,535 bytes (MQTT-4.7.3-3)
    #[error("topic name too long")]
    TooLong,
    /// more levels than `limits.topic_levels`
    #[error("too many levels in a topic name")]
    TooManyLevels,
}

/// Why a Topic Filter is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FilterFault {
    /// no character at all
    #[error("empty topic filter")]
    Empty,
    /// `#` not alone in the last level, or `+` not alone in its level (MQTT-4.7.1-1, -2)
    #[error("misplaced wildcard in a topic filter")]
    Wildcard,
    /// U+0000
    #[error("U+0000 in a topic filter")]
    Nul,
    /// over 65,535 bytes
    #[error("topic filter too long")]
    TooLong,
    /// more levels than `limits.topic_levels`
    #[error("too many levels in a topic filter")]
    TooManyLevels,
    /// `$share` without a valid Share Name and a filter behind it (MQTT-4.8.2-1, -2), or `$limit` without a number
    #[error("malformed subscription prefix")]
    Prefix,
    /// a prefix behind a prefix
    #[error("nested subscription prefix")]
    NestedPrefix,
}

/// The fault of a topic name, if it has one.
pub fn topic_name_fault(name: &str) -> Option<TopicNameFault> {
    if name.is_empty() {
        return Some(TopicNameFault::Empty);
    }
    if name.len() > BYTES_MAX {
        return Some(TopicNameFault::TooLong);
    }
    // Letters, digits and the separator sort after all three, so most bytes need one comparison.
    name.bytes().filter(|b| *b <= b'+').find_map(|b| match b {
        b'+' | b'#' => Some(TopicNameFault::Wildcard),
        0 => Some(TopicNameFault::Nul),
        _ => None,
    })
}

/// The most User Properties in a CONNECT, a Will or a message. Even an empty one takes about 100 bytes of memory, and
/// queues for offline clients multiply that.
pub const USER_PROPERTIES_MAX: usize = 128;

/// Whether the text properties of a message hold what the standard forbids: U+0000 (MQTT-1.5.4-2), or a wildcard in the
/// Response Topic (MQTT-3.3.2-14). A strict subscriber would have to close its connection over it.
pub fn has_malformed_properties<'a>(texts: impl IntoIterator<Item = &'a str>, response_topic: Option<&str>) -> bool {
    texts.into_iter().any(|text| text.bytes().any(|b| b == 0))
        || response_topic.is_some_and(|topic| topic_name_fault(topic).is_some())
}

/// Whether a topic name or filter has more than `max` levels. A topic shorter than `max` bytes needs no scan.
pub(crate) fn has_more_levels(topic: &str, max: usize) -> bool {
    topic.len() >= max && topic.bytes().filter(|b| *b == b'/').count() >= max
}

/// Whether `filter` (without a `$share/...` prefix) is a Topic Filter.
pub fn is_valid_filter(filter: &str) -> Result<(), FilterFault> {
    if filter.is_empty() {
        return Err(FilterFault::Empty);
    }
    if filter.len() > BYTES_MAX {
        return Err(FilterFault::TooLong);
    }
    if filter.bytes().any(|b| b == 0) {
        return Err(FilterFault::Nul);
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let wild = level.bytes().any(|b| b == b'+' || b == b'#');
        if wild && level.len() > 1 || level == "#" && levels.peek().is_some() {
            return Err(FilterFault::Wildcard);
        }
    }
    Ok(())
}

/// What may stand before a Topic Filter in a SUBSCRIBE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterPrefix<'a> {
    /// `$share/{Share Name}/`
    Share(&'a str),
    /// `$exclusive/`: one subscriber at a time
    Exclusive,
    /// `$limit/{n}/`: at most n subscribers
    Limit(usize),
}

impl<'a> FilterPrefix<'a> {
    /// The prefix of a subscription that has this Share Name or this limit of subscribers.
    pub fn of(share_name: Option<&'a str>, limit: Option<usize>) -> Option<Self> {
        match (share_name, limit) {
            (Some(name), _) => Some(Self::Share(name)),
            (None, Some(1)) => Some(Self::Exclusive),
            (None, limit) => limit.map(Self::Limit),
        }
    }
}

const PREFIXES: [&str; 3] = ["$share", "$exclusive", "$limit"];

/// Takes a subscription prefix off a filter. The rest is not checked, except that it must not begin with a prefix.
pub fn split_prefix(raw: &str) -> Result<(Option<FilterPrefix<'_>>, &str), FilterFault> {
    let (first, rest) = raw.split_once('/').unwrap_or((raw, ""));
    let (prefix, filter) = match first {
        "$share" => {
            let (name, filter) = rest.split_once('/').ok_or(FilterFault::Prefix)?;
            if !is_valid_share_name(name) {
                return Err(FilterFault::Prefix);
            }
            (FilterPrefix::Share(name), filter)
        }
        "$exclusive" => (FilterPrefix::Exclusive, rest),
        "$limit" => {
            let (n, filter) = rest.split_once('/').ok_or(FilterFault::Prefix)?;
            (FilterPrefix::Limit(n.parse().map_err(|_| FilterFault::Prefix)?), filter)
        }
        _ => return Ok((None, raw)),
    };
    if filter.is_empty() {
        return Err(FilterFault::Prefix);
    }
    if PREFIXES.contains(&filter.split('/').next().unwrap_or_default()) {
        return Err(FilterFault::NestedPrefix);
    }
    Ok((Some(prefix), filter))
}

/// A Topic Filter that matches at least the topics that a binding key matches.
pub fn covering_filter(key: &str) -> String {
    let mut levels = Vec::new();
    for word in key.split('.') {
        levels.push(if word == "*" { "+" } else { word });
        if word == "#" {
            break;
        }
    }
    levels.join("/")
}

/// Turns EMQX's `$queue/FILTER` into the Shared Subscription `$share/$queue/FILTER`. Other filters stay as they are.
pub fn expand_queue_prefix(raw: &str) -> Option<String> {
    raw.starts_with("$queue/").then(|| format!("$share/{raw}"))
}

/// A Share Name has at least one character and none of `/ + #` (MQTT-4.8.2-1, -2).
pub(crate) fn is_valid_share_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['/', '+', '#', '\0'])
}

/// Whether `filter` matches `topic`. Both must be well-formed.
///
/// A wildcard in the first level does not match a topic that begins with `$` (MQTT-4.7.2-1).
pub fn filter_matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    if filter == topic {
        return true;
    }
    // Searching bytes takes a third of the instructions that `str::split` takes for short levels.
    let is_separator = |byte: &u8| *byte == b'/';
    // The levels of the topic that the filter has not matched yet.
    let mut unmatched = Some(topic.as_bytes());
    for level in filter.as_bytes().split(is_separator) {
        let (level_len, levels) = match (level, unmatched) {
            (b"#", _) => return true,
            (b"+", Some(levels)) => (levels.iter().position(is_separator).unwrap_or(levels.len()), levels),
            (_, Some(levels)) if levels.starts_with(level) => (level.len(), levels),
            _ => return false,
        };
        unmatched = match &levels[level_len..] {
            [] => None,
            [b'/', later @ ..] => Some(later),
            _ => return false,
        };
    }
    unmatched.is_none()
}

/// Whether every topic that `filter` can match is matched by `grant`. Both must be well-formed.
pub fn filter_contains(grant: &str, filter: &str) -> bool {
    if filter.starts_with('$') && grant.starts_with(['+', '#']) {
        return false;
    }
    // A topic name is not empty, so `#` reaches nothing that `+/#` does not, nor `/#` anything beyond `/+/#`.
    let filter = match filter {
        "#" => "+/#",
        "/#" => "/+/#",
        filter => filter,
    };
    let (mut grant, mut filter) = (grant.split('/'), filter.split('/'));
    loop {
        match (grant.next(), filter.next()) {
            // Also at the end of the filter: `a/#` matches `a`.
            (Some("#"), _) => return true,
            // A `#` in the filter is contained only in a `#` of the grant.
            (_, Some("#")) => return false,
            (Some("+"), Some(_)) => {}
            (Some(g), Some(f)) if g == f => {}
            (None, None) => return true,
            _ => return false,
        }
    }
}

/// Whether some topic matches both filters. Both must be well-formed.
pub fn filters_overlap(one: &str, other: &str) -> bool {
    let is_hidden = |filter: &str, from: &str| filter.starts_with('$') && from.starts_with(['+', '#']);
    if is_hidden(one, other) || is_hidden(other, one) {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests;
