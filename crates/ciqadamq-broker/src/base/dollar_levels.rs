//! Topics with `$` at the start of a later level, such as Homie's `homie/lamp/$state`.
//!
//! MQTT gives `$` a meaning only in the first level. rmqtt cannot parse it in any other, and its wildcards do not match
//! it. rmqtt's router and stores therefore get such topics with U+0000 in place of the `$`. No valid topic contains
//! that character. Hooks get the real topic, so this crate applies the topic rules of the official plugins.

use std::borrow::Cow;

use rmqtt::types::TopicName;

const DOLLAR: &str = "/$";
const SUBSTITUTE: &str = "/\0";

pub(crate) fn has_dollar_level(topic: &str) -> bool {
    topic.contains(DOLLAR)
}

/// A topic or filter as rmqtt's router and stores have it.
pub(crate) fn escape(topic: &str) -> Cow<'_, str> {
    if has_dollar_level(topic) { topic.replace(DOLLAR, SUBSTITUTE).into() } else { topic.into() }
}

pub(crate) fn escape_name(topic: &TopicName) -> Cow<'_, TopicName> {
    match escape(topic) {
        Cow::Borrowed(_) => Cow::Borrowed(topic),
        Cow::Owned(escaped) => Cow::Owned(escaped.into()),
    }
}

pub(crate) fn unescape(topic: &mut TopicName) {
    if topic.contains(SUBSTITUTE) {
        *topic = topic.replace(SUBSTITUTE, DOLLAR).into();
    }
}
