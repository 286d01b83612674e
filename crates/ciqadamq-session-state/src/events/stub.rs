//! The stub of a large message: the same message without its payload, from which the driver writes a receipt.
//!
//! The state cannot read content, so the publisher's node sends the stub ahead of it, from version 5 on.

use crate::{Blob, Message};

/// The first byte of content that starts with a stub. The driver's own encoding must not start with it.
const STUB_TAG: u8 = 0xE6;

impl Message {
    /// Adds the content that a receipt keeps in place of the whole message. Needs version 5.
    ///
    /// Wills and delayed messages take no stub.
    pub fn attach_stub(&mut self, stub: &[u8]) {
        if let Ok(len) = u32::try_from(stub.len()) {
            self.content = Blob([&[STUB_TAG], &len.to_le_bytes()[..], stub, &self.content.0].concat().into());
        }
    }

    /// The message without its stub, and the stub. `None` if it has none.
    pub(crate) fn detach_stub(&self) -> Option<(Self, Blob)> {
        let (len, rest) = self.content.0.strip_prefix(&[STUB_TAG])?.split_first_chunk()?;
        let (stub, content) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        Some((Self { content: content.into(), ..self.clone() }, stub.into()))
    }
}
