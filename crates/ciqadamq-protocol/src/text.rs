//! Checks on the characters of a string.

use crate::{ByteString, Publish};

/// Whether the Topic Name or a string property contains a control character or a Unicode non-character.
///
/// A subscriber may treat such a message as malformed and disconnect each time it is delivered (§1.5.4, §5.4.9).
pub fn has_control_characters(message: &Publish) -> bool {
    is_disallowed(&message.topic)
        || message.properties.as_ref().is_some_and(|properties| {
            properties.content_type.as_deref().is_some_and(is_disallowed)
                || properties.response_topic.as_deref().is_some_and(is_disallowed)
                || properties.user_properties.iter().any(|(name, value)| is_disallowed(name) || is_disallowed(value))
        })
}

/// Puts a space in place of each character that [`has_control_characters`] finds. No string becomes longer.
pub fn replace_control_characters(message: &mut Publish) {
    replace_disallowed(&mut message.topic);
    let Some(properties) = &mut message.properties else { return };
    let pairs = properties.user_properties.iter_mut().flat_map(|(name, value)| [name, value]);
    pairs.chain(&mut properties.content_type).chain(&mut properties.response_topic).for_each(replace_disallowed);
}

/// Whether `text` is not empty and has no wildcard (§4.7).
pub(crate) fn is_topic_name(text: &str) -> bool {
    !text.is_empty() && !text.bytes().any(|byte| matches!(byte, b'+' | b'#'))
}

fn is_disallowed(text: &str) -> bool {
    // Most strings are printable ASCII, which needs no decoding.
    let is_printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    !is_printable && text.chars().any(is_disallowed_character)
}

fn replace_disallowed(text: &mut ByteString) {
    if is_disallowed(text) {
        *text = text.replace(is_disallowed_character, " ").into();
    }
}

fn is_disallowed_character(character: char) -> bool {
    let code = u32::from(character);
    // The last two code points of every plane are non-characters.
    matches!(code, 0..=0x1F | 0x7F..=0x9F | 0xFDD0..=0xFDEF) || code & 0xFFFE == 0xFFFE
}
