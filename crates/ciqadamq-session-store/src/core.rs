//! The state, and the applied commands that are not written yet. One lock guards both, so that the log has the same
//! order as the changes of the state.

use std::collections::HashSet;
use std::time::Instant;

use tokio::sync::oneshot;

use crate::Refusal;
use crate::clock::now;
use crate::command::Command;
use crate::journal::{FRAME_ALIGN, FRAME_HEAD};
use crate::records::Origin;
use crate::state::{Place, State, Stored};
use crate::wire::{Put, Take};

/// A frame that is longer than this is written at once.
pub(crate) const FRAME_MAX: usize = 4 << 20;

/// Where the outcome of a commit goes.
pub(crate) type Waiter = oneshot::Sender<Result<(), Refusal>>;

/// The data behind the store's main lock.
pub(crate) struct Core {
    pub(crate) state: State,
    /// The frame that is being filled.
    pub(crate) frame: Frame,
    /// The log offset at which that frame will be written.
    pub(crate) frame_at: u64,
    /// Why the log cannot be written now.
    pub(crate) fault: Option<Refusal>,
    /// A checkpoint after a fault has begun. It may miss later changes, so those are logged again.
    pub(crate) mending: bool,
    /// A frame is being written, or is written but not yet as durable as configured.
    pub(crate) unsettled: bool,
    /// Topics whose change was refused during the current fault, but may be on disk anyway. Only changes that were in
    /// flight are added.
    pub(crate) doubtful: HashSet<String>,
    /// Why messages are refused while other changes are still written: the disk's remaining space is reserved for
    /// those.
    pub(crate) short: Option<Refusal>,
    /// The offset of the last checkpoint. sled holds everything before it.
    pub(crate) folded: u64,
    /// The store is closed, and writes nothing more.
    pub(crate) closed: bool,
    /// The store never writes, under [`crate::Durability::Memory`].
    pub(crate) volatile: bool,
    /// The writer sleeps until this many callers wait.
    pub(crate) enough: usize,
}

/// Commands for one commit.
#[derive(Default)]
pub(crate) struct Frame {
    /// The encoded commands, after room for the frame's head. Empty if there is no command.
    pub(crate) bytes: Vec<u8>,
    pub(crate) waiters: Vec<Waiter>,
    /// The previous Retained Messages of the topics that the frame changes. They are restored if the write fails.
    pub(crate) replaced: Vec<(String, Option<Stored>)>,
    /// The frame has a message that must be stored.
    pub(crate) has_messages: bool,
    /// Why the frame's messages were removed. Waiters get this error after the rest is written.
    pub(crate) refused: Option<Refusal>,
    /// When the first command was added.
    pub(crate) since: Option<Instant>,
    /// The frame should be written soon, even if no caller waits.
    pub(crate) urgent: bool,
    /// The priority for which the writer was last woken.
    announced: Priority,
}

#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
enum Priority {
    #[default]
    Empty,
    Background,
    Urgent,
    /// This many callers wait for the frame. Each new one raises the priority, because the writer waits for a certain
    /// number.
    Awaited(usize),
    Full,
}

impl Core {
    /// Applies a command and puts it into the frame.
    pub(crate) fn push(&mut self, command: Command<'_>) {
        // During a fault only the state changes. It tracks the changed keys for the next checkpoint.
        if self.volatile || self.closed || (self.fault.is_some() && !self.mending) {
            return self.state.apply(command, u64::MAX);
        }
        let frame = &mut self.frame;
        frame.begin();
        command.encode(&mut frame.bytes);
        let message = match &command {
            Command::Publish { message, recipients, .. } => {
                frame.has_messages |= !recipients.is_empty();
                message.len()
            }
            Command::Retain { topic, message, .. } => {
                frame.has_messages = true;
                frame.replaced.push(((*topic).to_owned(), self.state.retained.get(*topic).copied()));
                message.len()
            }
            Command::Clear { topic } => {
                frame.replaced.push(((*topic).to_owned(), self.state.retained.get(*topic).copied()));
                0
            }
            _ => 0,
        };
        let at = self.frame_at + (frame.bytes.len() - message) as u64;
        self.state.apply(command, at);
    }

    /// Takes the frame for writing. If the disk is short of space, its messages are rolled back and removed.
    pub(crate) fn take_frame(&mut self) -> Frame {
        let mut frame = std::mem::take(&mut self.frame);
        self.unsettled |= !frame.bytes.is_empty();
        if self.short.is_some() && frame.has_messages {
            self.take_back(&frame);
            frame.leave_out_what_was_taken_back();
            frame.refused.clone_from(&self.short);
        }
        frame.pad();
        self.frame_at += frame.bytes.len() as u64;
        frame
    }

    /// Rolls back the messages and the changes of Retained Messages in a frame that was not written. None of them was
    /// acknowledged. The other commands stay applied, and the next checkpoint writes them.
    pub(crate) fn take_back(&mut self, frame: &Frame) {
        let mut from = Take::new(frame.bytes.get(FRAME_HEAD + 8..).unwrap_or_default());
        // This process has just encoded these bytes, so decoding fails only at their end.
        while let Ok(command) = Command::decode(&mut from) {
            match command {
                Command::Publish { recipients, inbound, .. } => {
                    for (no, owed) in recipients {
                        self.state.apply(Command::Done { no, seq: owed.seq }, 0);
                    }
                    if let Some((no, inbound)) = inbound {
                        self.state.apply(Command::Released { no, packet_id: inbound.packet_id }, 0);
                    }
                }
                Command::Origin(origin) => self.state.forget_origin(origin),
                Command::Heard { node, origin: Some(message), .. } => {
                    self.state.forget_origin(Origin { node, message });
                }
                _ => {}
            }
        }
        for (topic, before) in frame.replaced.iter().rev() {
            // A checkpoint may have moved it since.
            let now = before.map(|stored| match stored.place {
                Place::Log(at) if at < self.folded => Stored { place: Place::Base, ..stored },
                _ => stored,
            });
            self.state.put_back(topic, now);
        }
    }

    /// Why messages are refused now, if they are.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.fault.clone().or_else(|| self.short.clone())
    }

    /// Registers a waiter for all changes so far. If an earlier frame is not durable yet, this starts an empty frame to
    /// wait for.
    pub(crate) fn wait_for_all(&mut self) -> Result<Option<oneshot::Receiver<Result<(), Refusal>>>, Refusal> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        if self.unsettled && !self.closed {
            self.frame.begin();
        }
        Ok(self.wait())
    }

    /// Registers a waiter for the current frame.
    pub(crate) fn wait(&mut self) -> Option<oneshot::Receiver<Result<(), Refusal>>> {
        if self.volatile || self.frame.bytes.is_empty() {
            return None;
        }
        let (tx, rx) = oneshot::channel();
        self.frame.waiters.push(tx);
        Some(rx)
    }
}

impl Frame {
    /// Returns whether the frame's priority has risen since the last call. Other commands need not wake the writer.
    pub(crate) fn raise_priority(&mut self) -> bool {
        let priority = match self.waiters.len() {
            _ if self.bytes.is_empty() => Priority::Empty,
            _ if self.bytes.len() >= FRAME_MAX => Priority::Full,
            0 if self.urgent => Priority::Urgent,
            0 => Priority::Background,
            waiters => Priority::Awaited(waiters),
        };
        std::mem::replace(&mut self.announced, priority) < priority
    }

    fn begin(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.resize(FRAME_HEAD, 0);
            self.bytes.i64(now());
            self.since = Some(Instant::now());
        }
    }

    /// A frame that holds only its timestamp.
    pub(crate) fn without_commands() -> Self {
        let mut frame = Self::default();
        frame.begin();
        frame.pad();
        frame
    }

    /// Pads the frame with zeros, which do not decode as a command.
    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(FRAME_ALIGN), 0);
    }

    /// Removes the commands that [`Core::take_back`] has rolled back. It also removes the receipts for other nodes, so
    /// that they resend if this node crashes before it has stored their data.
    fn leave_out_what_was_taken_back(&mut self) {
        use Command::{Clear, Heard, Origin, Publish, Retain, Taken};
        let (head, commands) = self.bytes.split_at(FRAME_HEAD + 8);
        let (mut bytes, mut from) = (head.to_vec(), Take::new(commands));
        while let Ok(command) = Command::decode(&mut from) {
            let is_taken_back = matches!(command, Publish { .. } | Retain { .. } | Clear { .. });
            if !is_taken_back && !matches!(command, Heard { .. } | Origin(_) | Taken { .. }) {
                command.encode(&mut bytes);
            }
        }
        self.bytes = bytes;
        self.replaced.clear();
    }
}
