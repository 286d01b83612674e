//! The messages of a session that may be in flight.

use std::collections::VecDeque;
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::collections::{Empty, Sparse, impl_empty};
use crate::{Delivery, PayloadId, QoS, Usage};

/// The state assigns Packet Identifiers from 1 to this. The rest are for deliveries that bypass the log.
pub const PACKET_IDS: u16 = 49_151;
const CYCLE: u64 = PACKET_IDS as u64;
/// The positions of a restored window begin here. Any other would need 50 years at 1,000 messages a second to get this far.
const RESTORED_START: u64 = CYCLE << 25;
/// A window that no longer counts as restored goes on from here.
const RESTORED_END: u64 = 2 * RESTORED_START;

/// A message that the attached node may send.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slot {
    /// Never reused within a session.
    pub(crate) position: u64,
    pub(crate) delivery: Delivery,
    /// The client's PUBREC is committed.
    pub(crate) is_received: bool,
}

impl Slot {
    pub(crate) fn packet_id(&self) -> NonZeroU16 {
        packet_id_at(self.position)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    sent: Sparse<Sent>,
    end: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Sent {
    slots: VecDeque<Slot>,
    bytes: u64,
    /// The slots that came from groups.
    #[serde(skip)]
    shared: usize,
}

impl_empty!(Sent = Sent { slots: VecDeque::new(), bytes: 0, shared: 0 });

impl Window {
    pub(crate) fn slots(&self) -> &VecDeque<Slot> {
        &self.sent.slots
    }

    /// The position of the next message.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn has_room(&self, len_max: NonZeroU16, bytes_max: u64) -> bool {
        self.sent.slots.len() < len_max.get().into() && self.sent.bytes <= bytes_max
    }

    pub(crate) fn has_unused_id(&self) -> bool {
        self.sent.slots.len() < PACKET_IDS.into()
    }

    /// Whether the next message's Packet Identifier is certainly free.
    pub(crate) fn is_within_cycle(&self) -> bool {
        self.sent.slots.front().is_none_or(|oldest| self.end - oldest.position < CYCLE)
    }

    pub(crate) fn load(&self) -> Usage {
        Usage::new(self.sent.slots.len() as u64, self.sent.bytes)
    }

    /// The oldest slot that still has its content.
    pub(crate) fn oldest_message(&self) -> Option<&Slot> {
        self.sent.slots.iter().find(|slot| slot.delivery.size > 0)
    }

    pub(crate) fn shared(&self) -> usize {
        self.sent.shared
    }

    pub(crate) fn count_shared(&mut self) {
        if let Some(sent) = self.sent.allocated() {
            sent.shared = sent.slots.iter().filter(|slot| slot.delivery.source().is_some()).count();
        }
    }

    pub(crate) fn push(&mut self, delivery: Delivery) {
        let sent = &mut *self.sent;
        sent.shared += usize::from(delivery.source().is_some());
        sent.bytes += u64::from(delivery.size);
        sent.slots.push_back(Slot { position: self.end, delivery, is_received: false });
        self.end += 1;
    }

    /// Makes `id` the Packet Identifier of the next message.
    pub(crate) fn skip_to(&mut self, id: NonZeroU16) {
        self.end = position_of(id, self.end);
    }

    /// Marks the window as restored from a backup. The next Packet Identifier stays the same.
    pub(crate) fn mark_restored(&mut self) {
        self.end = position_of(packet_id_at(self.end), self.end.max(RESTORED_START));
    }

    pub(crate) fn is_restored(&self) -> bool {
        (RESTORED_START..RESTORED_END).contains(&self.end)
    }

    /// Undoes [`Self::mark_restored`]. The next Packet Identifier stays the same.
    pub(crate) fn unmark_restored(&mut self) {
        if self.is_restored() {
            self.end = position_of(packet_id_at(self.end), RESTORED_END);
        }
    }

    /// Gives the next message a Packet Identifier that no unfinished exchange has. The window must have an unused one.
    pub(crate) fn skip_held_ids(&mut self) {
        while !self.is_within_cycle() && self.find(packet_id_at(self.end)).is_some() && self.has_unused_id() {
            self.end += 1;
        }
    }

    pub(crate) fn first_from(&self, position: u64) -> Option<&Slot> {
        self.sent.slots.get(self.sent.slots.partition_point(|slot| slot.position < position))
    }

    pub(crate) fn get(&self, position: u64) -> Option<&Slot> {
        self.sent.slots.get(self.index(position)?)
    }

    pub(crate) fn find(&self, id: NonZeroU16) -> Option<&Slot> {
        // Few slots are older than a cycle, and they can be many cycles apart. Each round skips to the next one's cycle.
        let mut position = position_of(id, self.sent.slots.front()?.position);
        loop {
            let slot = self.first_from(position)?;
            if slot.position == position {
                // The identifiers of deliveries that bypass the log have no position.
                return (slot.packet_id() == id).then_some(slot);
            }
            position = position_of(id, slot.position);
        }
    }

    pub(crate) fn mark_received(&mut self, position: u64) {
        if let Some(index) = self.index(position) {
            self.sent.slots[index].is_received = self.sent.slots[index].delivery.qos == QoS::ExactlyOnce;
        }
    }

    /// `change` must keep each message's size and source.
    pub(crate) fn relabel(&mut self, mut change: impl FnMut(&mut Delivery)) {
        for slot in self.sent.allocated().into_iter().flat_map(|sent| &mut sent.slots) {
            change(&mut slot.delivery);
        }
    }

    /// Leaves only the PUBREL of a QoS 2 exchange to be sent, and returns the content that `empty` has replaced.
    pub(crate) fn skip_to_release(&mut self, position: u64, empty: PayloadId) -> Option<PayloadId> {
        let index = self.index(position)?;
        let slot = &mut self.sent.slots[index];
        let replacement = Delivery { payload: empty, size: 0, is_fanout: false, extra: None, ..slot.delivery };
        let replaced = std::mem::replace(&mut slot.delivery, replacement);
        slot.is_received = true;
        self.sent.bytes -= u64::from(replaced.size);
        self.sent.shared -= usize::from(replaced.source().is_some());
        Some(replaced.payload)
    }

    pub(crate) fn settle(&mut self, position: u64) -> Option<Delivery> {
        let index = self.index(position)?;
        let sent = &mut *self.sent;
        let Slot { delivery, .. } = sent.slots.remove(index)?;
        sent.bytes -= u64::from(delivery.size);
        sent.shared -= usize::from(delivery.source().is_some());
        if sent.slots.is_empty() {
            self.sent = Sparse::default();
        }
        Some(delivery)
    }

    /// Removes the slots that meet a condition, oldest first.
    pub(crate) fn extract(&mut self, condition: impl FnMut(&Slot) -> bool) -> VecDeque<Slot> {
        let Sent { slots, bytes, .. } = std::mem::take(&mut self.sent).into_inner();
        let (removed, slots): (VecDeque<Slot>, _) = slots.into_iter().partition(condition);
        let bytes = bytes - removed.iter().map(|slot| u64::from(slot.delivery.size)).sum::<u64>();
        self.sent = Sent { slots, bytes, shared: 0 }.into();
        self.count_shared();
        removed
    }

    fn index(&self, position: u64) -> Option<usize> {
        self.sent.slots.binary_search_by_key(&position, |slot| slot.position).ok()
    }
}

fn packet_id_at(position: u64) -> NonZeroU16 {
    NonZeroU16::MIN.saturating_add((position % CYCLE) as u16)
}

/// The first position at or after `from` that has this Packet Identifier.
fn position_of(id: NonZeroU16, from: u64) -> u64 {
    from + (u64::from(id.get() - 1) + CYCLE - from % CYCLE) % CYCLE
}
