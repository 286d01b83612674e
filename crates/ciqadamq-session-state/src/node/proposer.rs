//! Numbers a process's proposals and repeats them until they are applied.

use std::collections::VecDeque;

use super::turns::{Place, Sender, Turns};
use crate::wire::Encoded;
use crate::{
    Change, Command, ConnectionId, Epoch, Handle, Identities, NodeConfig, Process, Record, Request, SessionIdentity,
    State,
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
pub(super) struct Pending {
    /// Counts the proposals in the order of their arrival. It equals the sequence number unless senders take turns.
    pub(super) ticket: u64,
    pub(super) bytes: usize,
    /// Whether it came while the usual room was used up.
    is_in_reserve: bool,
    pub(super) purpose: Purpose,
    pub(super) change: Change,
}

#[derive(Debug)]
pub(super) struct Proposer {
    process: Process,
    config: NodeConfig,
    /// The sequence number before the first pending one.
    applied: u64,
    /// The proposals that have a sequence number.
    pending: VecDeque<Pending>,
    turns: Turns,
    /// New proposals take turns once the unsent ones in `pending` have this many bytes.
    turns_from: Option<usize>,
    last_ticket: u64,
    /// The size of the proposals in `pending` and `turns`.
    bytes: usize,
    /// The part of `bytes` that is in the reserve. It takes none of the usual room, or that might never open again.
    reserve_bytes: usize,
    /// The size of the proposals in `pending` that are not on their way.
    unsent_bytes: usize,
    /// The number of pending proposals that are on their way.
    sent: usize,
    sent_join: Option<Record>,
    /// The end of the gap that the proposals on their way fill.
    sent_gap: u64,
    has_joined: bool,
    retry_at: Option<u64>,
    /// The size of the changes that the last poll has returned.
    polled_bytes: usize,
}

impl Proposer {
    pub(super) fn new(process: Process, config: NodeConfig) -> Self {
        Self {
            process,
            config,
            applied: 0,
            pending: VecDeque::new(),
            turns: Turns::default(),
            turns_from: None,
            last_ticket: 0,
            bytes: 0,
            reserve_bytes: 0,
            unsent_bytes: 0,
            sent: 0,
            sent_join: None,
            sent_gap: 0,
            has_joined: false,
            retry_at: None,
            polled_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len() + self.turns.len()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.sent < self.len()
    }

    pub(super) fn take_turns(&mut self, from_bytes: usize) {
        self.turns_from = Some(from_bytes);
    }

    pub(super) fn polled_bytes(&self) -> usize {
        self.polled_bytes
    }

    pub(super) fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.applied + self.pending.len() as u64
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&Pending> {
        let position = usize::try_from(sequence.checked_sub(self.applied + 1)?).ok()?;
        self.pending.get(position)
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes - self.reserve_bytes < self.config.pending_bytes_max
    }

    /// Bursts may hold all of the usual room, so a quarter more is kept for the others when senders take turns.
    pub(super) fn has_reserve(&self) -> bool {
        self.turns_from.is_some() && self.reserve_bytes < self.config.pending_bytes_max / 4
    }

    /// Whether so much of a sender waits for its turn that it may not use the reserve.
    pub(super) fn is_bursting(&self, sender: Sender) -> bool {
        matches!(sender, Sender::Bulk(_)) || self.turns_from.is_some_and(|bytes| self.turns.bytes_of(sender) >= bytes)
    }

    /// Publishers must not crowd out the acknowledgements that empty the queues.
    pub(super) fn has_room_for_acks(&self) -> bool {
        self.bytes / 2 < self.config.pending_bytes_max
    }

    /// Returns the proposal's ticket.
    pub(super) fn push(&mut self, place: Place, proposal: Encoded, identities: Identities, purpose: Purpose) -> u64 {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        // The ticket stands in for the sequence number, which has about the same size.
        let change = proposal.into_change(self.process, ticket, identities);
        let is_in_reserve = !self.has_room() && self.has_reserve();
        let proposal = Pending { ticket, bytes: change.encoded_len(), is_in_reserve, purpose, change };
        self.bytes += proposal.bytes;
        if is_in_reserve {
            self.reserve_bytes += proposal.bytes;
        }
        let must_wait = !self.turns.is_empty() || self.turns_from.is_some_and(|bytes| self.unsent_bytes >= bytes);
        match place {
            _ if !must_wait => self.number(proposal),
            Place::Turn(sender) => self.turns.push(Some(sender), proposal),
            Place::Last => self.turns.push(None, proposal),
            Place::Now(sender) => {
                let finish = self.turns.finish(sender, &proposal);
                while let Some(earlier) = self.turns.pop_until(finish) {
                    self.number(earlier);
                }
                self.number(proposal);
            }
        }
        ticket
    }

    /// Gives a proposal the next sequence number.
    fn number(&mut self, mut proposal: Pending) {
        proposal.change.set_sequence(self.last_sequence() + 1);
        self.unsent_bytes += proposal.bytes;
        self.pending.push_back(proposal);
    }

    /// Numbers all proposals that wait for their turn, in the order of their arrival.
    pub(super) fn number_all(&mut self) {
        while let Some(proposal) = self.turns.pop_oldest() {
            self.number(proposal);
        }
    }

    /// Proposes a request whose result nobody waits for.
    pub(super) fn push_request(&mut self, session: (Handle, SessionIdentity), request: Request) {
        self.push_for(session, |handle| Command::Session(handle, request));
    }

    /// Proposes any change to a session whose result nobody waits for.
    pub(super) fn push_for<P: Into<Encoded>>(
        &mut self,
        (handle, identity): (Handle, SessionIdentity),
        proposal: impl FnOnce(Handle) -> P,
    ) {
        let identities = Identities { session: Some(identity), addressee: None };
        self.push(Place::Turn(Sender::Session(identity)), proposal(handle).into(), identities, Purpose::Internal);
    }

    /// Withdraws what pending requests say about window positions, which may hold other messages in a new replica.
    pub(super) fn forget_positions(&mut self) {
        self.number_all();
        self.pending.iter_mut().for_each(|pending| pending.change.forget_positions());
        self.rewind();
    }

    /// Makes the next poll register the process again, if the new replica does not know it.
    pub(super) fn check_registration(&mut self, state: &State) {
        self.has_joined &= state.data.member(self.process).is_some();
    }

    /// Removes the oldest proposal if its sequence number is at most `applied`, and returns it with that number.
    pub(super) fn pop(&mut self, applied: u64) -> Option<(u64, Pending)> {
        let oldest = self.pending.pop_front_if(|_| self.applied < applied)?;
        self.applied += 1;
        self.bytes -= oldest.bytes;
        if oldest.is_in_reserve {
            self.reserve_bytes -= oldest.bytes;
        }
        self.retry_at = None;
        match self.sent {
            0 => self.unsent_bytes -= oldest.bytes,
            _ => self.sent -= 1,
        }
        Some((self.applied, oldest))
    }

    pub(super) fn rewind(&mut self) {
        self.unsent_bytes += self.pending.range(..self.sent).map(|proposal| proposal.bytes).sum::<usize>();
        (self.sent, self.sent_join, self.retry_at) = (0, None, None);
        self.sent_gap = 0;
    }

    pub(super) fn poll(&mut self, state: &State, now: u64, bytes_max: usize) -> Vec<Change> {
        self.polled_bytes = 0;
        if !self.has_joined && state.data.member(self.process).is_some() {
            self.has_joined = true;
            self.rewind();
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.rewind();
        }
        let mut records = Vec::new();
        let in_log = state.data.member(self.process).map_or(self.applied, |member| member.sequence);
        if in_log < self.applied {
            records = self.fill_gap(in_log);
            self.polled_bytes = records.iter().map(Change::encoded_len).sum();
        } else if self.has_joined {
            records = self.take_batch(bytes_max);
        } else {
            let replaces = state.data.members.get(&self.process.node).map(|member| member.boot);
            let join = Record::Join { process: self.process, replaces };
            if self.sent_join.as_ref() != Some(&join) {
                records.push(self.sent_join.insert(join).clone().into());
                self.polled_bytes = records.iter().map(Change::encoded_len).sum();
            }
        }
        if self.sent > 0 || !self.has_joined || in_log < self.applied {
            self.retry_at.get_or_insert(now.saturating_add(self.config.retry_millis));
        }
        records
    }

    /// The next proposals: up to `bytes_max`, or a single larger one.
    fn take_batch(&mut self, bytes_max: usize) -> Vec<Change> {
        while self.unsent_bytes < bytes_max.max(1)
            && let Some(proposal) = self.turns.pop()
        {
            self.number(proposal);
        }
        let (mut count, mut bytes) = (0, 0);
        for next in self.pending.range(self.sent..) {
            if bytes + next.bytes > bytes_max && count > 0 {
                break;
            }
            bytes += next.bytes;
            count += 1;
        }
        let batch = self.pending.range(self.sent..self.sent + count).map(|next| next.change.clone()).collect();
        self.sent += count;
        self.unsent_bytes -= bytes;
        self.polled_bytes = bytes;
        batch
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
