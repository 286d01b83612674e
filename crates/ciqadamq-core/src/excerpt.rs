//! Shortens a client's text for a log line.

/// The most bytes to show. Escaping can make them several times as long.
const SHOWN_MAX: usize = 128;

/// The start of a client's text, short enough for a log line. Names and topics can have 65,535 bytes, and a client can
/// cause refusals at will.
pub fn excerpt(text: &str) -> &str {
    let end = text.floor_char_boundary(SHOWN_MAX);
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters_and_a_short_one_is_not() {
        assert_eq!(excerpt("chat/ua"), "chat/ua");
        assert_eq!(excerpt(&"a".repeat(70_000)).len(), SHOWN_MAX);
        assert_eq!(excerpt(&format!("x{}", "\u{e4}".repeat(400))).len(), SHOWN_MAX - 1);
    }
}
