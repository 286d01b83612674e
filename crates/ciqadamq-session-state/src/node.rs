//! The unreplicated half: one process's connections and proposals.

mod acks;
mod deferred;
mod outbound;
mod outbox;
mod proposer;
mod queues;
mod reports;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, mpsc};

use thiserror::Error;

use self::deferred::DeferredLanes;
pub use self::outbox::{Outbound, Outbox, OutboxGuard, Urgency};
use self::proposer::{Pending, Proposer, Purpose};
pub use self::turns::Submitter;
use self::turns::{Place, Sender};
use crate::wire::encode_connect;
use crate::{
    Attach, Change, Class, Client, CloseReason, Command, ConnectionId, Delay, Detach, DueWill, Effect, Epoch, Handle,
    Identities, Inbound, Leave, Message, Notice, Operation, Process, Publication, Refusal, Reply, Request, Session,
    SessionIdentity, State,
};

/// Limits of the proposals that a node has made and not yet applied.
#[derive(Debug, Clone, Copy)]
pub struct NodeConfig {
    /// New work is refused at this many encoded bytes. Acknowledgements wait at twice as many. Each connection may
    /// still detach.
    pub pending_bytes_max: usize,
    /// All pending proposals are sent again when none has been applied for this long.
    pub retry_millis: u64,
}

/// Why nothing was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ProposeError {
    #[error("too many proposals are waiting for the session log")]
    Full,
    #[error("the connection is not accepted or has been closed")]
    NotAttached,
}

/// An instruction to the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Send CONNACK.
    Accepted {
        /// The connection.
        connection: ConnectionId,
        /// Session Present.
        is_present: bool,
        /// Messages of this connection that bypass the log must carry this log index. A node delivers them only
        /// after it has applied the index, so that they follow the Will of the previous connection.
        barrier: u64,
    },
    /// The connection has no session.
    Refused(ConnectionId, Refusal),
    /// Close the connection, which may not have been accepted yet. There is no need to detach it.
    Close(ConnectionId, CloseReason),
    /// Call [`Node::poll_send`].
    Ready(ConnectionId),
    /// The result for a sequence number from [`Node::request`] or [`Node::propose`]. Results arrive in order,
    /// except under [`Node::take_turns`].
    Reply(u64, Result<Reply, Refusal>),
    /// Fire hooks and count.
    Notice(Notice),
}

/// The sessions as one process sees them. Every `state` argument is that process's replica.
#[derive(Debug)]
pub struct Node {
    process: Process,
    proposer: Proposer,
    /// Connections whose `Attach` is pending and whose clients still wait.
    attaching: BTreeSet<ConnectionId>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Connections with acknowledgements that have not been proposed. The mutex only keeps the node `Sync`.
    unflushed: Mutex<mpsc::Receiver<ConnectionId>>,
    /// The sending end of `unflushed`. Each outbox gets a copy.
    note_unflushed: mpsc::Sender<ConnectionId>,
    deferred_lanes: DeferredLanes,
    due_wills: BTreeSet<Box<str>>,
    proposed_wills: BTreeSet<Epoch>,
    is_rejoining: bool,
    /// A group's backlog waits for the commit of an acknowledgement.
    has_urgent_acks: bool,
}

#[derive(Debug)]
struct Connection {
    handle: Handle,
    identity: SessionIdentity,
    is_present: bool,
    is_accepted: bool,
    /// A login on this node is taking it over.
    has_successor: bool,
    /// The time from the client's last packet to the end of the connection.
    idle_millis: u32,
    has_reported_loss: bool,
    is_excused: bool,
    outbox: Outbox,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.outbox.progress().is_open = false;
    }
}

impl Connection {
    fn session(&self) -> (Handle, SessionIdentity) {
        (self.handle, self.identity)
    }
}

impl Node {
    /// A process without connections. It registers itself through [`Node::poll_changes`].
    pub fn new(process: Process, config: NodeConfig) -> Self {
        let (note_unflushed, unflushed) = mpsc::channel();
        Self {
            process,
            proposer: Proposer::new(process, config),
            attaching: BTreeSet::new(),
            connections: BTreeMap::new(),
            unflushed: Mutex::new(unflushed),
            note_unflushed,
            deferred_lanes: DeferredLanes::default(),
            due_wills: BTreeSet::new(),
            proposed_wills: BTreeSet::new(),
            is_rejoining: false,
            has_urgent_acks: false,
        }
    }

    /// Whether a new proposal would be taken. The driver stops reading from publishers while this is `false`.
    pub fn has_room(&self) -> bool {
        self.proposer.has_room()
    }

    /// Lets the [`Submitter`]s take turns by bytes whenever `from_bytes` of proposals wait for a batch.
    ///
    /// A proposal then gets its sequence number only in its turn. The calls that return a sequence number, and
    /// [`Event::Reply`], give a *ticket* instead, which counts the proposals in the order of their arrival.
    pub fn take_turns(&mut self, from_bytes: usize) {
        self.proposer.take_turns(from_bytes);
    }

    /// Puts all proposals that wait for a turn before any later one.
    pub fn settle_order(&mut self) {
        self.proposer.number_all();
    }

    /// The ticket of the proposal with this sequence number, until its result has been taken.
    pub fn ticket(&self, sequence: u64) -> Option<u64> {
        Some(self.proposer.get(sequence)?.ticket)
    }

    /// The class of that proposal.
    pub fn class(&self, sequence: u64) -> Option<Class> {
        Some(self.proposer.get(sequence)?.change.class())
    }

    /// The ticket of the newest proposal.
    pub fn last_ticket(&self) -> u64 {
        self.proposer.last_ticket()
    }

    /// Like [`Self::has_room`]. Under [`Self::take_turns`], a submitter with little waiting has a quarter more room.
    pub fn has_room_for(&self, submitter: Submitter) -> bool {
        let is_bursting = || matches!(self.place(submitter), Place::Turn(sender) if self.proposer.is_bursting(sender));
        self.has_room() || (self.proposer.has_reserve() && !is_bursting())
    }

    /// Whether any proposal is not on its way yet.
    pub fn has_unsent(&self) -> bool {
        self.proposer.has_unsent()
    }

    /// The number of proposals that have not been applied.
    pub fn pending(&self) -> usize {
        self.proposer.len()
    }

    /// The identity of a connection's session.
    pub fn identity(&self, id: ConnectionId) -> Option<SessionIdentity> {
        self.connections.get(&id).map(|connection| connection.identity)
    }

    /// The session that a connection is attached to.
    pub fn session<'a>(&self, state: &'a State, id: ConnectionId) -> Option<&'a Session> {
        state.data.attached(self.connections.get(&id)?.handle, (self.process, id))
    }

    /// Asks for a session, with the facts about the client that the version in force can carry. `Accepted`, `Refused` or
    /// `Close` follows, unless the driver detaches first. `holder` is the session that [`Attach::claim`] was decided against.
    pub fn connect(
        &mut self,
        version: u16,
        attach: Attach,
        holder: Option<SessionIdentity>,
        client: Client,
    ) -> Result<ConnectionId, ProposeError> {
        self.check_room()?;
        // The login's sequence number is its connection's id, so it cannot wait for a turn. The takeover would make the
        // old connection's acknowledgements and messages stale, so they go first.
        let place = Place::Now(holder.map(Sender::Session));
        self.flush_all();
        let purpose = Purpose::Attach(attach.client_id.clone(), SessionIdentity::new(&attach.client_id, &attach.owner));
        let identities = Identities { session: holder, addressee: None };
        self.proposer.push(place, encode_connect(version, Box::new(attach), client), identities, purpose);
        let id = ConnectionId(self.proposer.last_sequence());
        self.attaching.insert(id);
        Ok(id)
    }

    /// Reports the end of a connection at any stage. One that was never accepted leaves no Will.
    pub fn detach(&mut self, id: ConnectionId, mut detach: Detach) {
        self.attaching.remove(&id);
        // Another thread may be using the outbox, and must add nothing after the flush.
        self.connections.get(&id).inspect(|connection| connection.outbox.progress().is_open = false);
        self.flush(id);
        if let Some(connection) = self.connections.remove(&id) {
            detach.publish_will &= connection.is_accepted;
            let unsent = connection.outbox.progress().unsent;
            let Connection { has_successor, idle_millis, is_excused, .. } = connection;
            let leave = Leave { detach, unsent, has_successor, idle_millis, is_excused };
            self.proposer.push_for(connection.session(), |handle| leave.encode(handle));
        }
    }

    /// Says that a connection will be detached for a takeover, so that its user does not go offline in between.
    pub fn expect_successor(&mut self, state: &State, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.has_successor = state.data.rules.proposes_successors;
        }
    }

    /// Proposes a client's delayed message, and returns its sequence number. Needs version 3.
    pub fn delay(
        &mut self,
        id: ConnectionId,
        message: Message,
        secs: u32,
        inbound: Option<Inbound>,
    ) -> Result<u64, ProposeError> {
        self.operate(id, None, |handle| {
            Operation::Delay(Box::new(Delay { message, secs, publisher: Some((handle, inbound)) }))
        })
    }

    /// Proposes an operation in the turn of `submitter`, and returns its sequence number. Needs version 3.
    pub fn propose_operation(
        &mut self,
        submitter: Submitter,
        operation: Operation,
        identities: Identities,
    ) -> Result<u64, ProposeError> {
        let place = self.place(submitter);
        self.check_room()?;
        Ok(self.proposer.push(place, operation.into(), identities, Purpose::Command))
    }

    /// Whether the next batch should be sent without waiting for more, because messages wait for its acknowledgements.
    pub fn has_urgent_acks(&self) -> bool {
        self.has_urgent_acks
    }

    /// Whether a work queue's message now waits for an acknowledgement that had [`Urgency::Soon`]. Ask after each entry.
    pub fn has_overtaken_acks(&self, state: &State) -> bool {
        self.deferred_lanes.is_any_awaited(state)
    }

    /// Proposes a client's request, and returns its sequence number.
    pub fn request(&mut self, id: ConnectionId, request: Request) -> Result<u64, ProposeError> {
        self.operate(id, None, |handle| Command::Session(handle, request))
    }

    /// Proposes a message under the cluster version in force, which must be at least [`Publication::version`].
    ///
    /// The message of a `connection` takes that connection's turn, and is refused once it has lost its session. Any other
    /// takes the turn of `submitter`, and cannot be from AMQP.
    /// `addressee` is the identity of the message's [`crate::Audience::Direct`].
    pub fn propose_message(
        &mut self,
        version: u16,
        submitter: Submitter,
        connection: Option<ConnectionId>,
        publication: Publication,
        addressee: Option<SessionIdentity>,
    ) -> Result<u64, ProposeError> {
        debug_assert!(version >= publication.version(), "the cluster version cannot carry this message");
        if let Some(id) = connection {
            return self.operate(id, addressee, |handle| publication.encode(version, Some(handle)));
        }
        if publication.from_amqp.is_some() {
            return Err(ProposeError::NotAttached);
        }
        self.check_room()?;
        let identities = Identities { session: None, addressee };
        Ok(self.proposer.push(self.place(submitter), publication.encode(version, None), identities, Purpose::Command))
    }

    /// Proposes a command in the turn of `submitter`, and returns its sequence number. `identities` are those of the
    /// sessions that the command names by number.
    pub fn propose(
        &mut self,
        submitter: Submitter,
        command: Command,
        identities: Identities,
    ) -> Result<u64, ProposeError> {
        let place = self.place(submitter);
        self.check_room()?;
        let mut purpose = Purpose::Command;
        if let Command::PublishWill { epoch, .. } = command {
            self.proposed_wills.insert(epoch);
            purpose = Purpose::Will(epoch);
        }
        Ok(self.proposer.push(place, command.into(), identities, purpose))
    }

    /// Detaches a connection, and publishes the Will that becomes due by that. The driver has run its hooks already.
    pub fn detach_with_will(
        &mut self,
        state: &State,
        id: ConnectionId,
        detach: Detach,
        message: Option<Box<crate::Message>>,
    ) {
        let session = self.session(state, id);
        let place = self.place(Submitter::Connection(id));
        self.detach(id, detach);
        if let Some(session) = session {
            let (client_id, epoch) = (session.client_id.clone(), session.attach_epoch);
            self.proposed_wills.insert(epoch);
            let identities = message.as_deref().map(|message| state.identities_of(message)).unwrap_or_default();
            let command = Command::PublishWill { client_id, epoch, message };
            self.proposer.push(place, command.into(), identities, Purpose::Will(epoch));
        }
    }

    /// Whether [`Node::poll_will`] may have work.
    pub fn has_due_wills(&self) -> bool {
        !self.due_wills.is_empty()
    }

    /// The next Will to run through the hooks and propose, with its Client Identifier.
    pub fn poll_will<'a>(&mut self, state: &'a State) -> Option<(Box<str>, &'a DueWill)> {
        while self.has_room_for(Submitter::Urgent) {
            let client_id = self.due_wills.pop_first()?;
            let will = state.data.wills.get(&client_id);
            if let Some(will) = will.filter(|will| !self.proposed_wills.contains(&will.epoch)) {
                return Some((client_id, will));
            }
        }
        None
    }

    /// The next changes for the leader: up to `bytes_max`, or a single larger one. They may be lost, repeated or
    /// reordered on the way. Call this after other calls, and periodically for retries, with a monotonic clock.
    pub fn poll_changes(&mut self, state: &State, now_millis: u64, bytes_max: usize) -> Vec<Change> {
        self.flush_all();
        self.has_urgent_acks = false;
        self.proposer.poll(state, now_millis, bytes_max)
    }

    /// The encoded size of the changes that [`Self::poll_changes`] has last returned. It can be a few bytes off for each
    /// change, because the node measures a proposal before that gets its sequence number.
    pub fn polled_bytes(&self) -> usize {
        self.proposer.polled_bytes()
    }

    /// Sends all pending proposals again without waiting. Call it when the leader changes or a send fails.
    pub fn retry(&mut self) {
        self.proposer.rewind();
    }

    /// Takes [`crate::Effects::addressed`] after each entry, before any other call.
    pub fn applied(&mut self, state: &State, effects: Vec<(Process, Effect)>) -> Vec<Event> {
        let (mut events, process) = (Vec::with_capacity(effects.len().min(2 * self.proposer.len())), self.process);
        for (_, effect) in effects.into_iter().filter(|(to, _)| *to == process) {
            match effect {
                Effect::Reply(sequence, outcome) => {
                    if let Some((_, proposal)) = self.proposer.pop(sequence) {
                        self.complete(sequence, proposal, outcome, &mut events);
                    }
                }
                Effect::Wake(id) => self.wake(state, id, &mut events),
                Effect::Close(id, reason) => {
                    events.extend(self.connections.remove(&id).map(|_| Event::Close(id, reason)));
                }
                Effect::WillDue(client_id) => self.due_wills.extend([client_id]),
                Effect::Notice(notice) => events.push(Event::Notice(notice)),
            }
        }
        self.rejoin_if_down(state);
        events
    }

    /// Catches up after a snapshot has replaced the replica. The effects of the skipped entries are lost.
    pub fn installed(&mut self, state: &State) -> Vec<Event> {
        let mut events = Vec::new();
        self.connections.retain(|id, connection| {
            let is_current = state.data.attached(connection.handle, (self.process, *id)).is_some();
            events.extend((!is_current).then_some(Event::Close(*id, CloseReason::Snapshot)));
            is_current
        });
        self.proposer.check_registration(state);
        let applied = state.data.member(self.process).map_or(0, |member| member.sequence);
        while let Some((sequence, proposal)) = self.proposer.pop(applied) {
            let mut outcome = Err(Refusal::Unknown);
            match &proposal.purpose {
                Purpose::Attach(client_id, _) => {
                    let own = Some((self.process, ConnectionId(sequence)));
                    if let Some(session) = state.session(client_id).filter(|session| session.connection() == own) {
                        // A session takes its identifier from its first epoch.
                        let is_present = session.id.0 != session.epoch.0;
                        outcome = Ok(Reply::Attached { handle: session.handle(), is_present });
                    }
                }
                Purpose::Request(id) if self.connections.contains_key(id) => {
                    self.detach(*id, Detach { publish_will: true, ..Detach::default() });
                    events.push(Event::Close(*id, CloseReason::Snapshot));
                }
                _ => {}
            }
            self.complete(sequence, proposal, outcome, &mut events);
        }
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.wake(state, id, &mut events);
        }
        self.rejoin_if_down(state);
        events
    }

    /// Catches up with a replica that need not continue the history of the old one. Closes all connections.
    pub fn replaced(&mut self, state: &State) -> Vec<Event> {
        let closed = std::mem::take(&mut self.connections);
        let mut events: Vec<_> = closed.into_keys().map(|id| Event::Close(id, CloseReason::Snapshot)).collect();
        self.proposer.forget_positions();
        events.extend(self.installed(state));
        for session in state.index.connections_of(self.process).filter_map(|(_, id)| state.session_by_id(id)) {
            let is_abandoned = session.connection().is_some_and(|(_, id)| !self.connections.contains_key(&id));
            if is_abandoned {
                let leave = Leave::new(Detach { publish_will: true, ..Detach::default() }, u64::MAX);
                self.proposer.push_for((session.handle(), session.identity()), |handle| leave.encode(handle));
            }
        }
        events
    }

    fn place(&self, submitter: Submitter) -> Place {
        match submitter {
            Submitter::Connection(id) => self.identity(id).map(Sender::Session).map_or(Place::Last, Place::Turn),
            Submitter::Session(identity) => Place::Turn(Sender::Session(identity)),
            Submitter::Api => Place::Turn(Sender::Api),
            Submitter::Bulk(request) => Place::Turn(Sender::Bulk(request)),
            Submitter::Plugins => Place::Turn(Sender::Plugins),
            Submitter::Store => Place::Turn(Sender::Store),
            Submitter::Operator => Place::Turn(Sender::Operator),
            Submitter::Urgent => Place::Now(None),
            Submitter::Node => Place::Last,
        }
    }

    fn check_room(&self) -> Result<(), ProposeError> {
        if self.has_room() || self.proposer.has_reserve() { Ok(()) } else { Err(ProposeError::Full) }
    }

    fn complete(&mut self, sequence: u64, proposal: Pending, outcome: Result<Reply, Refusal>, events: &mut Vec<Event>) {
        match proposal.purpose {
            Purpose::Attach(_, identity) => {
                let id = ConnectionId(sequence);
                let is_wanted = self.attaching.remove(&id);
                if let Ok(Reply::Attached { handle, is_present }) = outcome {
                    let unflushed = self.note_unflushed.clone();
                    let connection = Connection {
                        handle,
                        identity,
                        is_present,
                        is_accepted: false,
                        has_successor: false,
                        idle_millis: 0,
                        has_reported_loss: false,
                        is_excused: false,
                        outbox: Outbox::new((self.process, id), handle, unflushed, self.deferred_lanes.clone()),
                    };
                    self.connections.insert(id, connection);
                }
                if !is_wanted {
                    self.detach(id, Detach::default());
                } else if let Err(refusal) = outcome {
                    events.push(Event::Refused(id, refusal));
                }
            }
            Purpose::Will(epoch) => {
                self.proposed_wills.remove(&epoch);
                events.push(Event::Reply(proposal.ticket, outcome));
            }
            Purpose::Request(_) | Purpose::Command => events.push(Event::Reply(proposal.ticket, outcome)),
            Purpose::Rejoin => self.is_rejoining = false,
            Purpose::Internal => {}
        }
    }

    fn wake(&mut self, state: &State, id: ConnectionId, events: &mut Vec<Event>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !connection.is_accepted {
            let Some(session) = state.data.attached(connection.handle, (self.process, id)) else { return };
            if state.data.wills.contains_key(&session.client_id) {
                // The Will must precede this connection's messages. The process that was asked first may be paused.
                self.due_wills.insert(session.client_id.clone());
                return;
            }
            connection.is_accepted = true;
            connection.outbox.open(session);
            let (is_present, barrier) = (connection.is_present, *state.data.last_will_index);
            events.push(Event::Accepted { connection: id, is_present, barrier });
        }
        events.push(Event::Ready(id));
    }

    /// `Rejoin` follows all earlier proposals, so the logins that waited through the outage are refused.
    fn rejoin_if_down(&mut self, state: &State) {
        if !self.is_rejoining && state.data.member(self.process).is_some_and(|member| member.is_down) {
            self.is_rejoining = true;
            self.proposer.number_all();
            self.proposer.push(Place::Now(None), Command::Rejoin.into(), Identities::default(), Purpose::Rejoin);
        }
    }
}
