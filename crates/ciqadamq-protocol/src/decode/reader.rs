//! Reads the fixed header (§2.1) and the data types (§1.5) from borrowed bytes.

use std::num::NonZeroU16;

use crate::wire::{Version, varint_len};
use crate::{Config, QoS, Violation, code};

pub(crate) const TRUNCATED: Violation = Violation::malformed("packet ends inside a field");
const OVERLONG: Violation = Violation::malformed("variable byte integer is not in its shortest form");

#[derive(Clone, Copy)]
pub(crate) struct Header {
    pub first_byte: u8,
    pub len: usize,
    body_len: usize,
}

impl Header {
    /// Returns `None` while the header is incomplete.
    pub fn parse(input: &[u8]) -> Result<Option<Self>, Violation> {
        let Some((&first_byte, rest)) = input.split_first() else { return Ok(None) };
        Ok(varint(rest)?.map(|(body_len, len)| Self { first_byte, len: 1 + len, body_len }))
    }

    pub(crate) fn packet_len(self) -> usize {
        self.len + self.body_len
    }

    /// Checks the Remaining Length, then returns the body if all of it is in `input`.
    pub fn body<'a>(self, input: &'a [u8], version: Version, config: &Config) -> Result<Option<Reader<'a>>, Violation> {
        // MQTT 5 announces the limit, and defines it as the size of the whole packet (§3.2.2.3.6).
        let size = if version == Version::V5 { self.packet_len() } else { self.body_len };
        if size > config.max_packet_size as usize {
            return Err(Violation::new(code::PACKET_TOO_LARGE, "packet exceeds the maximum packet size"));
        }
        // Only MQTT 5 requires the shortest form (MQTT-1.5.5-1).
        if version == Version::V5 && self.len != 1 + varint_len(self.body_len) {
            return Err(OVERLONG);
        }
        Ok(input.get(self.len..self.packet_len()).map(Reader))
    }
}

/// The unread part of a packet.
#[derive(Clone, Copy)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn finish(self) -> Result<(), Violation> {
        if self.is_empty() { Ok(()) } else { Err(Violation::malformed("packet has bytes after its last field")) }
    }

    pub fn take(&mut self, len: usize) -> Result<&'a [u8], Violation> {
        self.0.split_off(..len).ok_or(TRUNCATED)
    }

    pub fn u8(&mut self) -> Result<u8, Violation> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, Violation> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Violation> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn varint(&mut self) -> Result<usize, Violation> {
        let (value, len) = varint(self.0)?.ok_or(TRUNCATED)?;
        self.take(len)?;
        if len == varint_len(value) { Ok(value) } else { Err(OVERLONG) }
    }

    pub fn packet_id(&mut self) -> Result<NonZeroU16, Violation> {
        NonZeroU16::new(self.u16()?).ok_or(Violation::malformed("packet identifier is 0"))
    }

    pub fn binary(&mut self) -> Result<&'a [u8], Violation> {
        let len = self.u16()?;
        self.take(len.into())
    }

    /// Reads well-formed UTF-8, which may contain U+0000.
    pub(crate) fn utf8(&mut self) -> Result<&'a str, Violation> {
        str::from_utf8(self.binary()?).map_err(|_| Violation::malformed("string is not valid UTF-8"))
    }

    pub fn string(&mut self) -> Result<&'a str, Violation> {
        let text = self.utf8()?;
        if text.as_bytes().contains(&0) { Err(Violation::malformed("string contains U+0000")) } else { Ok(text) }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        let (array, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*array)
    }
}

/// The QoS in the two lowest bits.
pub fn qos(bits: u8) -> Result<QoS, Violation> {
    QoS::try_from(bits & 0b11).map_err(|_| Violation::malformed("QoS is 3"))
}

/// Returns the value and its encoded length, or `None` while it is incomplete.
fn varint(bytes: &[u8]) -> Result<Option<(usize, usize)>, Violation> {
    let mut value = 0;
    for index in 0..4 {
        let Some(&byte) = bytes.get(index) else { return Ok(None) };
        value |= usize::from(byte & 0x7F) << (7 * index);
        if byte < 0x80 {
            return Ok(Some((value, index + 1)));
        }
    }
    Err(Violation::malformed("variable byte integer is longer than four bytes"))
}
