//! The places of a queue's cursors among its waiting messages.

use std::collections::VecDeque;

use crate::base::mailbox::retained::Cursor;

#[derive(Default)]
pub(super) struct Cursors {
    /// Each cursor, with its gap: the number of messages between it and the previous cursor or the front of the queue.
    all: VecDeque<(usize, Cursor)>,
    /// The sum of all gaps.
    last_position: usize,
    bytes: usize,
}

impl Cursors {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of messages ahead of the last cursor.
    pub(super) fn last_position(&self) -> usize {
        self.last_position
    }

    /// The first cursor, if no message is ahead of it.
    pub(super) fn due(&self) -> Option<&Cursor> {
        self.all.front().filter(|(gap, _)| *gap == 0).map(|(_, cursor)| cursor)
    }

    /// Appends a cursor. `position` must be at least [`Self::last_position`].
    pub(super) fn push(&mut self, position: usize, cursor: Cursor) {
        self.bytes += cursor.memory_bytes();
        self.all.push_back((position - self.last_position, cursor));
        self.last_position = position;
    }

    pub(super) fn push_front(&mut self, cursor: Cursor) {
        self.bytes += cursor.memory_bytes();
        self.all.push_front((0, cursor));
    }

    /// Removes the cursor that is due.
    pub(super) fn pop(&mut self) -> Option<Cursor> {
        let (_, cursor) = self.all.pop_front_if(|(gap, _)| *gap == 0)?;
        self.bytes -= cursor.memory_bytes();
        Some(cursor)
    }

    pub(super) fn note_prepended(&mut self, messages: usize) {
        if let Some((gap, _)) = self.all.front_mut() {
            *gap += messages;
            self.last_position += messages;
        }
    }

    pub(super) fn note_removed(&mut self, mut position: usize) {
        if position >= self.last_position {
            return;
        }
        self.last_position -= 1;
        for (gap, _) in &mut self.all {
            if position < *gap {
                *gap -= 1;
                return;
            }
            position -= *gap;
        }
    }
}
