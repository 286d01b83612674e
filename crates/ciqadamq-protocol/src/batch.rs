//! QoS 0 messages that are encoded apart from their connection, for example by the task of their publisher.

use std::mem::take;

use crate::buffer::Buffer;
use crate::encode::{Payload, Writer};
use crate::wire::Version;
use crate::{Outgoing, QoS, TooLarge};

/// PUBLISH packets in the form that one client takes. [`Connection::batch`](crate::Connection::batch) makes an empty
/// batch, and [`Connection::append`](crate::Connection::append) sends it.
///
/// A batch takes only QoS 0, because such a message changes nothing in its connection.
pub struct Batch {
    pub(crate) buffer: Buffer,
    pub(crate) version: Version,
    pub(crate) max_packet_size: u32,
}

impl Batch {
    /// Adds a PUBLISH at QoS 0, whatever `outgoing.qos` is.
    ///
    /// # Errors
    /// If the packet is too large for the client, nothing is added.
    pub fn publish(&mut self, outgoing: Outgoing<'_>) -> Result<(), TooLarge> {
        let mut writer = Writer {
            buffer: take(&mut self.buffer),
            version: Some(self.version),
            max_packet_size: self.max_packet_size,
            aliases: None,
        };
        let outgoing = Outgoing { qos: QoS::AtMostOnce, dup: false, packet_id: None, ..outgoing };
        let written = writer.publish(&outgoing, Payload::Copied);
        self.buffer = writer.buffer;
        written
    }

    /// The size of the packets.
    pub fn bytes(&self) -> usize {
        self.buffer.pending().len()
    }
}
