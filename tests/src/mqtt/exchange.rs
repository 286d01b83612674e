//! Client steps for tests that check the exact sequence of packets.

use super::{Client, Event, Packet, Properties, Publish, Value, id, kind, packet, publish, text};
use crate::wait::WAIT;

impl Client {
    /// Returns the next packet without acknowledging it.
    ///
    /// # Panics
    /// If none arrives.
    #[track_caller]
    pub fn packet(&mut self) -> Packet {
        match self.next(WAIT) {
            Event::Packet(packet) => packet,
            other => panic!("expected a packet, got {other:?}"),
        }
    }

    /// Reads a PUBACK, PUBREC, PUBREL or PUBCOMP and returns its Reason Code.
    ///
    /// # Panics
    /// If the next packet has another type or Packet Identifier.
    #[track_caller]
    pub fn expect_ack(&mut self, packet_kind: u8, packet_id: u16) -> u8 {
        match self.packet() {
            Packet::Ack { kind, id, code, .. } if (kind, id) == (packet_kind, packet_id) => code,
            other => panic!("expected packet type {packet_kind} with identifier {packet_id}, got {other:?}"),
        }
    }

    /// Sends PINGREQ and returns the packets that arrive before PINGRESP, without acknowledging them.
    #[track_caller]
    pub fn pending(&mut self) -> Vec<Packet> {
        self.send(&packet(kind::PINGREQ, 0, &[]));
        let mut packets = Vec::new();
        loop {
            match self.packet() {
                Packet::Pingresp => return packets,
                other => packets.push(other),
            }
        }
    }

    /// Subscribes with a Subscription Identifier (v5).
    ///
    /// # Panics
    /// If the requested QoS is not granted.
    #[track_caller]
    pub fn subscribe_identified(&mut self, filter: &str, options: u8, identifier: u32) {
        let packet_id = self.packet_id();
        let properties = Properties::new().with(id::SUBSCRIPTION_IDENTIFIER, Value::Varint(identifier));
        let body = [packet_id.to_be_bytes().to_vec(), properties.encode(), text(filter), vec![options]];
        self.send(&packet(kind::SUBSCRIBE, 2, &body.concat()));
        assert_eq!(self.packet(), Packet::Suback { id: packet_id, codes: vec![options & 3] }, "{filter}");
    }

    /// Publishes QoS 1 and 2 messages, 1,000 in one write, and completes every exchange.
    ///
    /// # Panics
    /// If a message is refused or acknowledged out of order.
    #[track_caller]
    pub fn publish_burst(&mut self, messages: impl IntoIterator<Item = Publish>) {
        let messages: Vec<_> = messages.into_iter().map(|message| (self.packet_id(), message)).collect();
        for window in messages.chunks(1000) {
            let packets: Vec<_> = window.iter().map(|(id, message)| publish(self.version, message, *id)).collect();
            self.send(&packets.concat());
            for (id, message) in window {
                let code = self.expect_ack(if message.qos == 1 { kind::PUBACK } else { kind::PUBREC }, *id);
                assert!(code < 0x80, "message {id} was refused with {code:#04x}");
            }
            let open = window.iter().filter(|(_, message)| message.qos == 2).map(|(id, _)| *id);
            let releases: Vec<_> = open.clone().flat_map(|id| packet(kind::PUBREL, 2, &id.to_be_bytes())).collect();
            self.send(&releases);
            for id in open {
                assert_eq!(self.expect_ack(kind::PUBCOMP, id), 0);
            }
        }
    }

    /// Sends a QoS 2 message, up to its PUBREC.
    pub fn publish_and_hold(&mut self, message: &Publish, id: u16) {
        self.send(&publish(self.version, message, id));
        self.expect_ack(kind::PUBREC, id);
    }

    /// Sends PUBREL, and waits for PUBCOMP.
    pub fn release(&mut self, id: u16) {
        self.ack(kind::PUBREL, id);
        self.expect_ack(kind::PUBCOMP, id);
    }
}
