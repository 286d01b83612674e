//! Numbers a process's proposals and repeats them until they are applied.

use std::collections::VecDeque;

use crate::{
    Change, Command, ConnectionId, Epoch, Flow, Handle, Identities, NodeConfig, Operation, Process, QueueFlow, Record,
    Request, SessionIdentity, State,
};

/// The most sequence numbers that one batch uses up; see [`Proposer::fill_gap`].
const GAP_STEP: usize = 10_000;

/// Decides what happens with the result of a proposal.
#[derive(Debug)]
pub(super) enum Purpose {
    Attach(Box<str>, SessionIdentity),
    Request(ConnectionId),
    Command,
    Will(Epoch),
    Rejoin,
    Internal,
}

#[derive(Debug)]
struct Pending {
    change: Change,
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
    /// The end of the gap that the proposals on their way fill.
    sent_gap: u64,
    has_joined: bool,
    retry_at: Option<u64>,
}

impl Proposer {
    pub(super) fn new(process: Process, config: NodeConfig) -> Self {
        Self {
            process,
            config,
            applied: 0,
            pending: VecDeque::new(),
            bytes: 0,
            sent: 0,
            sent_join: None,
            sent_gap: 0,
            has_joined: false,
            retry_at: None,
        }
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

    pub(super) fn push(&mut self, command: Command, identities: Identities, purpose: Purpose) -> u64 {
        let proposal = |process, sequence| Change::Record(Record::Proposal { process, sequence, command }, identities);
        self.push_change(proposal, purpose)
    }

    pub(super) fn push_operation(&mut self, operation: Operation, identities: Identities, purpose: Purpose) -> u64 {
        self.push_change(|process, sequence| Change::Operation { process, sequence, identities, operation }, purpose)
    }

    fn push_change(&mut self, change: impl FnOnce(Process, u64) -> Change, purpose: Purpose) -> u64 {
        let sequence = self.applied + self.pending.len() as u64 + 1;
        let change = change(self.process, sequence);
        let bytes = change.encoded_len();
        self.bytes += bytes;
        self.pending.push_back(Pending { change, bytes, purpose });
        sequence
    }

    /// Proposes a request whose result nobody waits for.
    pub(super) fn push_request(&mut self, (handle, identity): (Handle, SessionIdentity), request: Request) {
        let identities = Identities { session: Some(identity), addressee: None };
        self.push(Command::Session(handle, request), identities, Purpose::Internal);
    }

    /// Proposes an operation whose result nobody waits for.
    pub(super) fn push_for(
        &mut self,
        (handle, identity): (Handle, SessionIdentity),
        operation: impl FnOnce(Handle) -> Operation,
    ) {
        let identities = Identities { session: Some(identity), addressee: None };
        self.push_operation(operation(handle), identities, Purpose::Internal);
    }

    /// Withdraws what pending requests say about window positions, which may hold other messages in a new replica.
    pub(super) fn forget_positions(&mut self) {
        for pending in &mut self.pending {
            match &mut pending.change {
                Change::Operation { operation: Operation::Yield(_, _, unsent), .. } => *unsent = u64::MAX,
                Change::Operation { operation: Operation::Flow(_, flow), .. } => **flow = Flow::default(),
                Change::Operation { operation: Operation::QueueFlow(_, flow), .. } => **flow = QueueFlow::default(),
                Change::Operation { operation: Operation::Leave(_, leave), .. } => leave.unsent = u64::MAX,
                Change::Operation { operation: Operation::Decline(_, declined), .. } => declined.clear(),
                _ => {}
            }
            let Change::Record(Record::Proposal { command, .. }, _) = &mut pending.change else { continue };
            match command {
                Command::Session(_, Request::Acknowledge(_) | Request::Bind(_)) => *command = Command::Beat,
                Command::Session(_, Request::Detach(_, unsent)) => *unsent = u64::MAX,
                _ => {}
            }
        }
        self.rewind();
    }

    /// Makes the next poll register the process again, if the new replica does not know it.
    pub(super) fn check_registration(&mut self, state: &State) {
        self.has_joined &= state.data.member(self.process).is_some();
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
        self.sent_gap = 0;
    }

    pub(super) fn poll(&mut self, state: &State, now: u64, bytes_max: usize) -> Vec<Change> {
        if !self.has_joined && state.data.member(self.process).is_some() {
            self.has_joined = true;
            self.rewind();
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.rewind();
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        let in_log = state.data.member(self.process).map_or(self.applied, |member| member.sequence);
        if in_log < self.applied {
            records = self.fill_gap(in_log);
        } else if self.has_joined {
            for next in self.pending.range(self.sent..) {
                bytes += next.bytes;
                if bytes > bytes_max && !records.is_empty() {
                    break;
                }
                records.push(next.change.clone());
            }
            self.sent += records.len();
        } else {
            let replaces = state.data.members.get(&self.process.node).map(|member| member.boot);
            let join = Record::Join { process: self.process, replaces };
            if self.sent_join.as_ref() != Some(&join) {
                records.push(self.sent_join.insert(join).clone().into());
            }
        }
        if self.sent > 0 || !self.has_joined || in_log < self.applied {
            self.retry_at.get_or_insert(now.saturating_add(self.config.retry_millis));
        }
        records
    }

    /// Uses up the sequence numbers after `in_log`. This process saw them applied in a history that the cluster has lost.
    fn fill_gap(&mut self, in_log: u64) -> Vec<Change> {
        if self.sent_gap > in_log {
            return Vec::new();
        }
        let beat = |sequence| Record::Proposal { process: self.process, sequence, command: Command::Beat }.into();
        let beats: Vec<Change> = (in_log + 1..=self.applied).take(GAP_STEP).map(beat).collect();
        self.sent_gap = in_log + beats.len() as u64;
        beats
    }
}
