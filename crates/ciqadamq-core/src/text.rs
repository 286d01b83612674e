//! Removes what editors and shells add to a small text file.

use std::borrow::Cow;

use encoding_rs::UTF_8;
use zeroize::Zeroize as _;

use crate::Secret;

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. The result has no such mark.
///
/// # Errors
/// If the encoding is invalid. The error is the text with replacement characters.
pub fn decode_text(raw: &[u8]) -> Result<Cow<'_, str>, Cow<'_, str>> {
    let (text, _, has_errors) = UTF_8.decode(raw);
    if has_errors { Err(text) } else { Ok(text) }
}

/// Returns the text of a password, token or PEM file without a byte order mark, surrounding blank lines or the final
/// line ending. Spaces on the remaining lines are kept, because they may belong to a password.
///
/// A file that [`decode_text`] refuses keeps its bytes, because a password may have any.
pub fn file_text(raw: &[u8]) -> Secret {
    let decoded = decode_text(raw);
    let secret = Secret::new(without_blank_lines(decoded.as_ref().map_or(raw, |text| text.as_bytes())));
    if let Ok(Cow::Owned(mut copy)) | Err(Cow::Owned(mut copy)) = decoded {
        copy.zeroize();
    }
    secret
}

fn without_blank_lines(text: &[u8]) -> &[u8] {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');

    let content_end = text.trim_ascii_end().len();
    let text = text[content_end..].iter().position(is_line_end).map_or(text, |at| &text[..content_end + at]);
    let content_start = text.len() - text.trim_ascii_start().len();
    text[..content_start].iter().rposition(is_line_end).map_or(text, |at| &text[at + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_blank_lines_are_removed_in_every_encoding() {
        for text in [" pä ss ", " pä ss \n", " pä ss \r\n\r\n", "\n \n pä ss \n\t\n "] {
            let marked = format!("\u{feff}{text}");
            let utf16 = |encode: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(encode).collect::<Vec<_>>();
            for raw in [text.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)] {
                assert_eq!(file_text(raw).expose(), " pä ss ".as_bytes(), "{raw:?}");
            }
        }
    }

    #[test]
    fn other_content_is_unchanged() {
        for raw in [&b""[..], b"a\n\nb", b"\xff\xfea", b"\xff\xfe\x00\xd8"] {
            assert_eq!(file_text(raw).expose(), raw);
        }
    }
}
