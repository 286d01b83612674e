//! The properties of a message as bytes. A short string in them need not be UTF-8, which the parser would refuse.

use std::ops::Range;

use amq_protocol::types::AMQPValue;
use amq_protocol::types::generation::gen_value;

/// The byte that replaces each invalid byte in a short string that is not UTF-8.
const SUBSTITUTE: u8 = 0x1A;
const FLAGS_BYTES: usize = 2;
/// The properties of the class `basic`, in the order of their flags.
const LAYOUT: [Shape; 14] = {
    use Shape::{Fixed, Long, Short};
    [Short, Short, Long, Fixed(1), Fixed(1), Short, Short, Short, Short, Fixed(8), Short, Short, Short, Short]
};
/// Tables and arrays within the headers are searched for names to this depth.
const DEPTH_MAX: usize = 16;

/// A property that the broker reads or changes. The discriminant is its index in [`LAYOUT`].
#[derive(Clone, Copy)]
pub(crate) enum Property {
    Headers = 2,
    CorrelationId = 5,
    ReplyTo = 6,
    Expiration = 7,
}

/// The values of encoded properties, without their lengths.
#[derive(Default)]
pub(crate) struct RawProperties<'a>([Option<&'a [u8]>; LAYOUT.len()]);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// A value that is preceded by its length in one byte.
    Short,
    /// A value that is preceded by its length in four bytes.
    Long,
    Fixed(usize),
}

/// A field of a table or an array, as ranges of its bytes.
struct Field {
    name: Range<usize>,
    kind: u8,
    value: Range<usize>,
}

impl<'a> RawProperties<'a> {
    /// Splits encoded properties. Returns `None` if they are malformed.
    pub(crate) fn split(encoded: &'a [u8]) -> Option<Self> {
        Some(Self(ranges(encoded)?.map(|range| range.map(|range| &encoded[range]))))
    }

    pub(crate) fn get(&self, property: Property) -> Option<&'a [u8]> {
        self.0[property as usize]
    }

    /// Sets or removes a property. The caller must keep a short string within 255 bytes.
    pub(crate) fn set(&mut self, property: Property, value: Option<&'a [u8]>) {
        self.0[property as usize] = value;
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let flags = self.0.iter().enumerate().map(|(at, value)| u16::from(value.is_some()) << (15 - at));
        let mut encoded = flags.sum::<u16>().to_be_bytes().to_vec();
        for (value, shape) in self.0.iter().zip(LAYOUT) {
            let Some(value) = value else { continue };
            match shape {
                Shape::Short => encoded.push(value.len() as u8),
                Shape::Long => encoded.extend((value.len() as u32).to_be_bytes()),
                Shape::Fixed(_) => {}
            }
            encoded.extend_from_slice(value);
        }
        encoded
    }

    pub(crate) fn has_header(&self, name: &str) -> bool {
        self.header_values(name).next().is_some()
    }

    /// The encoded values of all headers with this name. Libraries differ in which of several they take.
    pub(crate) fn header_values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        let table = self.get(Property::Headers).unwrap_or_default();
        let named = fields(table, true).filter(move |field| table[field.name.clone()] == *name.as_bytes());
        named.map(move |field| &table[field.value])
    }

    /// The value of [`Property::Headers`] without the headers whose names meet a condition.
    pub(crate) fn headers_without(&self, is_removed: impl Fn(&str) -> bool) -> Vec<u8> {
        let table = self.get(Property::Headers).unwrap_or_default();
        let mut headers = Vec::with_capacity(table.len());
        for Field { name, value, .. } in fields(table, true) {
            if !std::str::from_utf8(&table[name.clone()]).is_ok_and(&is_removed) {
                headers.extend_from_slice(&table[name.start - 1..value.end]);
            }
        }
        headers
    }

    /// The value of [`Property::Headers`] with these headers in place of any that have their names.
    pub(crate) fn headers_with(&self, added: &[(&str, AMQPValue)]) -> Vec<u8> {
        let mut headers = self.headers_without(|name| added.iter().any(|(added, _)| *added == name));
        for (name, value) in added {
            let Ok(encoded) = gen_value(value)(Vec::new().into()) else { continue };
            headers.push(name.len() as u8);
            headers.extend_from_slice(name.as_bytes());
            headers.extend(encoded.write);
        }
        headers
    }
}

/// Makes the short strings of encoded properties UTF-8, without changing a length.
pub(crate) fn mask_properties(encoded: &mut [u8]) -> Option<()> {
    for (range, shape) in ranges(encoded)?.into_iter().zip(LAYOUT) {
        match (range, shape) {
            (Some(range), Shape::Short) => mask(&mut encoded[range]),
            (Some(range), Shape::Long) => mask_names(&mut encoded[range], true, 0),
            _ => {}
        }
    }
    Some(())
}

/// Makes a short string UTF-8, without changing its length.
pub(crate) fn mask(text: &mut [u8]) {
    let mut at = 0;
    while let Err(error) = std::str::from_utf8(&text[at..]) {
        at += error.valid_up_to();
        text[at] = SUBSTITUTE;
    }
}

/// Whether a parsed short string may differ from the bytes that arrived.
pub(crate) fn is_masked(text: &str) -> bool {
    text.as_bytes().contains(&SUBSTITUTE)
}

fn mask_names(bytes: &mut [u8], has_names: bool, depth: usize) {
    for Field { name, kind, value } in fields(bytes, has_names).collect::<Vec<_>>() {
        mask(&mut bytes[name]);
        if matches!(kind, b'F' | b'A') && depth < DEPTH_MAX {
            mask_names(&mut bytes[value], kind == b'F', depth + 1);
        }
    }
}

fn ranges(encoded: &[u8]) -> Option<[Option<Range<usize>>; LAYOUT.len()]> {
    let flags = u16::from_be_bytes(*encoded.first_chunk()?);
    let mut ranges = [const { None }; LAYOUT.len()];
    let mut at = FLAGS_BYTES;
    for (index, shape) in LAYOUT.into_iter().enumerate().filter(|(index, _)| flags >> (15 - index) & 1 == 1) {
        let range = value_at(encoded, at, shape)?;
        at = range.end;
        ranges[index] = Some(range);
    }
    Some(ranges)
}

/// Iterates over the fields of a table or an array, up to the first malformed one.
fn fields(bytes: &[u8], has_names: bool) -> impl Iterator<Item = Field> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let name = if has_names { value_at(bytes, at, Shape::Short)? } else { at..at };
        let kind = *bytes.get(name.end)?;
        let shape = match kind {
            b'V' => Shape::Fixed(0),
            b't' | b'b' | b'B' => Shape::Fixed(1),
            b's' | b'u' | b'U' => Shape::Fixed(2),
            b'I' | b'i' | b'f' => Shape::Fixed(4),
            b'D' => Shape::Fixed(5),
            b'l' | b'L' | b'd' | b'T' => Shape::Fixed(8),
            b'S' | b'x' | b'A' | b'F' => Shape::Long,
            _ => return None,
        };
        let value = value_at(bytes, name.end + 1, shape)?;
        at = value.end;
        Some(Field { name, kind, value })
    })
}

fn value_at(bytes: &[u8], at: usize, shape: Shape) -> Option<Range<usize>> {
    let rest = bytes.get(at..)?;
    let (prefix, len) = match shape {
        Shape::Short => (1, usize::from(*rest.first()?)),
        Shape::Long => (4, u32::from_be_bytes(*rest.first_chunk()?) as usize),
        Shape::Fixed(len) => (0, len),
    };
    (len <= rest.len() - prefix).then(|| at + prefix..at + prefix + len)
}

#[cfg(test)]
mod tests {
    use amq_protocol::protocol::basic::parse_properties;

    use super::*;

    /// The headers `\xff = {\xfe: true}` and `n = 1`, and a `correlation_id`.
    const ENCODED: &[u8] = b"\x24\0\0\0\0\x0f\x01\xffF\0\0\0\x04\x01\xfet\x01\x01nb\x01\x02a\xc3";

    #[test]
    fn a_change_keeps_the_bytes_of_other_properties_and_headers() {
        let mut raw = RawProperties::split(ENCODED).unwrap();
        assert_eq!(raw.encode(), ENCODED);
        let headers = raw.headers_with(&[("n", AMQPValue::Void)]);
        raw.set(Property::Headers, Some(&headers));
        raw.set(Property::ReplyTo, Some(b"q"));
        assert_eq!(raw.encode(), b"\x26\0\0\0\0\x0e\x01\xffF\0\0\0\x04\x01\xfet\x01\x01nV\x02a\xc3\x01q");
    }

    #[test]
    fn a_removal_takes_every_header_of_that_name() {
        let raw = RawProperties::split(b"\x20\0\0\0\0\x09\x01aV\x01\xffV\x01aV").unwrap();
        assert_eq!(raw.headers_without(|name| name == "a"), b"\x01\xffV");
    }

    #[test]
    fn masked_properties_can_be_parsed_and_cut_ones_are_refused() {
        assert!(parse_properties(ENCODED).is_err());
        let mut masked = ENCODED.to_vec();
        mask_properties(&mut masked).unwrap();
        let (_, parsed) = parse_properties(masked.as_slice()).unwrap();
        assert_eq!(parsed.correlation_id().as_ref().unwrap().as_str(), "a\u{1a}");
        assert!((0..ENCODED.len()).all(|len| RawProperties::split(&ENCODED[..len]).is_none()));
    }
}
