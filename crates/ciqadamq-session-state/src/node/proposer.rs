//! Numbers a process's proposals and repeats them until they are applied.

use std::collections::VecDeque;

use crate::{Command, ConnectionId, Epoch, Handle, NodeConfig, Process, Record, Request, State};

/// Decides what happens with the result of a proposal.
#[derive(Debug)]
pub(super) enum Purpose {
    Attach(Box<str>),
    Request(ConnectionId),
    Command,
    Will(Epoch),
    Rejoin,
    Internal,
}

#[derive(Debug)]
struct Pending {
    record: Record,
    bytes: usize,
    purpose: Purpose,
}

#[derive(Debug)]
pub(super) struct Proposer {
    process: Process,
    config: NodeConfig,
    /// The sequence number before the first pending one.
    applied: u64,
    pending: VecDeque<Pending>,
    bytes: usize,
    /// The number of pending proposals that are on their way.
    sent: usize,
    sent_join: Option<Record>,
    has_joined: bool,
    retry_at: Option<u64>,
}

impl Proposer {
    pub(super) fn new(process: Process, config: NodeConfig) -> Self {
        let (applied, pending, bytes, sent) = Default::default();
        Self { process, config, applied, pending, bytes, sent, sent_join: None, has_joined: false, retry_at: None }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < self.config.pending_bytes_max
    }

    /// Publishers must not crowd out the acknowledgements that empty the queues.
    pub(super) fn has_room_for_acks(&self) -> bool {
        self.bytes / 2 < self.config.pending_bytes_max
    }

    pub(super) fn push(&mut self, command: Command, purpose: Purpose) -> u64 {
        let sequence = self.applied + self.pending.len() as u64 + 1;
        let record = Record::Proposal { process: self.process, sequence, command };
        let bytes = record.encoded_len();
        self.bytes += bytes;
        self.pending.push_back(Pending { record, bytes, purpose });
        sequence
    }

    /// Proposes a request whose result nobody waits for.
    pub(super) fn push_request(&mut self, handle: Handle, request: Request) {
        self.push(Command::Session(handle, request), Purpose::Internal);
    }

    /// Removes the oldest proposal if its sequence number is at most `applied`.
    pub(super) fn pop(&mut self, applied: u64) -> Option<(u64, Purpose)> {
        let oldest = self.pending.pop_front_if(|_| self.applied < applied)?;
        self.applied += 1;
        self.bytes -= oldest.bytes;
        (self.sent, self.retry_at) = (self.sent.saturating_sub(1), None);
        Some((self.applied, oldest.purpose))
    }

    pub(super) fn rewind(&mut self) {
        (self.sent, self.sent_join, self.retry_at) = (0, None, None);
    }

    pub(super) fn poll(&mut self, state: &State, now: u64, bytes_max: usize) -> Vec<Record> {
        if !self.has_joined && state.data.member(self.process).is_some() {
            self.has_joined = true;
            self.rewind();
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.rewind();
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        if self.has_joined {
            for next in self.pending.range(self.sent..) {
                bytes += next.bytes;
                if bytes > bytes_max && !records.is_empty() {
                    break;
                }
                records.push(next.record.clone());
            }
            self.sent += records.len();
        } else {
            let replaces = state.data.members.get(&self.process.node).map(|member| member.boot);
            let join = Record::Join { process: self.process, replaces };
            if self.sent_join.as_ref() != Some(&join) {
                records.push(self.sent_join.insert(join).clone());
            }
        }
        if self.sent > 0 || !self.has_joined {
            self.retry_at.get_or_insert(now.saturating_add(self.config.retry_millis));
        }
        records
    }
}
