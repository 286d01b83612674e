//! Formats the values of a response for the terminal.

use std::fmt::Display;

use rmqtt::utils::format_timestamp_millis;

/// Stands for a value that is null.
pub(super) const ABSENT: &str = "-";

/// A value for the terminal. Clients choose these texts, so control characters are escaped.
pub(super) fn cell(value: impl Display) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.into() };
    value.to_string().chars().map(escape).collect()
}

/// A [`cell`] for a value that may be absent.
pub(super) fn optional(value: &Option<impl Display>) -> String {
    value.as_ref().map_or_else(|| ABSENT.into(), cell)
}

pub(super) fn time(millis: impl Into<Option<i64>>) -> String {
    millis.into().map_or_else(|| ABSENT.into(), format_timestamp_millis)
}

pub(super) fn messages(count: u64) -> String {
    counted(count, "message")
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
