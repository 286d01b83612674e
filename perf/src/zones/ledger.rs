//! When each message was sent, acknowledged and delivered.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

/// The messages of one cluster. A payload begins with the message's index.
#[derive(Default)]
pub struct Ledger(RefCell<Vec<Message>>);

/// The times of one message. A repeated delivery does not change them.
#[derive(Debug, Clone, Copy)]
pub struct Message {
    pub device: usize,
    pub sent: Instant,
    pub acknowledged: Option<Instant>,
    pub delivered: Option<Instant>,
}

impl Ledger {
    /// Records a message for a device, writes its index into the payload, and returns that index.
    pub fn send(&self, device: usize, payload: &mut [u8]) -> usize {
        let mut messages = self.0.borrow_mut();
        let index = messages.len();
        stamp(index, payload);
        messages.push(Message { device, sent: Instant::now(), acknowledged: None, delivered: None });
        index
    }

    /// Writes the index of an earlier message into the payload, and returns its device.
    pub fn repeat(&self, index: usize, payload: &mut [u8]) -> usize {
        stamp(index, payload);
        self.0.borrow()[index].device
    }

    pub fn acknowledge(&self, index: usize) {
        self.0.borrow_mut()[index].acknowledged = Some(Instant::now());
    }

    /// Fails unless the message is for this device.
    pub fn deliver(&self, device: usize, payload: &[u8]) -> anyhow::Result<()> {
        let index = usize::from_be_bytes(*payload.first_chunk().context("a payload is too short")?);
        let mut messages = self.0.borrow_mut();
        let message = messages.get_mut(index).with_context(|| format!("nobody has sent message {index}"))?;
        ensure!(message.device == device, "device {device} got a message for device {}", message.device);
        message.delivered.get_or_insert_with(Instant::now);
        Ok(())
    }

    /// The number of acknowledged messages that have not arrived.
    pub fn missing(&self) -> usize {
        self.0.borrow().iter().filter(|message| message.acknowledged.is_some() && message.delivered.is_none()).count()
    }

    pub fn messages(&self, indexes: &[usize]) -> Vec<Message> {
        let messages = self.0.borrow();
        indexes.iter().map(|index| messages[*index]).collect()
    }
}

impl Message {
    pub fn puback_time(&self) -> Option<Duration> {
        Some(self.acknowledged? - self.sent)
    }

    pub fn delivery_time(&self) -> Option<Duration> {
        Some(self.delivered? - self.sent)
    }
}

fn stamp(index: usize, payload: &mut [u8]) {
    payload[..size_of::<usize>()].copy_from_slice(&index.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_delivery_to_its_own_device_settles_an_acknowledged_message() {
        let ledger = Ledger::default();
        let mut payloads = [[0; 8]; 2];
        for (device, payload) in payloads.iter_mut().enumerate() {
            ledger.acknowledge(ledger.send(device, payload));
        }
        ledger.deliver(0, &payloads[0]).unwrap();
        ledger.deliver(0, &payloads[0]).unwrap();
        assert!(ledger.deliver(0, &payloads[1]).is_err());
        assert_eq!(ledger.missing(), 1);
        ledger.deliver(1, &payloads[1]).unwrap();
        assert_eq!(ledger.missing(), 0);
    }
}
