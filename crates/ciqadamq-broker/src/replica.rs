//! This node's side of the session log: it proposes changes and hands out their results.
//!
//! Locks are taken in the order state, [`Inner`], outbox, mailbox. None is held across an await.

mod commit;
pub(crate) mod content;
mod driver;
pub(crate) mod ended_groups;
pub(crate) mod notices;
mod rewinds;
mod schedule;
pub(crate) mod streams;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_core::scaled_limit;
use ciqadamq_session_log::{Availability, SessionLog};
use ciqadamq_session_state::{
    self as state, Attach, Client, Command, ConnectionId, Detach, Feature, Identities, Node, NodeConfig, Operation,
    OutboxGuard, ProposeError, Publication, Request, SessionIdentity, State, Submitter, Urgency,
};
use parking_lot::Mutex;
use rmqtt::types::{HashMap, Publish};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::commit::{Commit, Committed};
use self::ended_groups::EndedGroups;
use self::schedule::Schedule;
use crate::base::env::Env;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::mailbox::Mailbox;
use crate::base::send_sync::impl_send_sync;
use crate::replica::notices::{Inbox, Report};
use crate::replica::streams::Broadcast;

/// Publishers wait while this much waits for the log. A proposal that must follow all earlier ones thus waits for no more.
/// The limit also covers what the memory pool does not count: QoS 0 messages for offline sessions, the proposals whose
/// senders have given up, and lists of users, which take several times their encoded size.
const PENDING_BYTES_MAX: usize = 16 << 20;
const RETRY_MILLIS: u64 = 1000;
/// Connections take turns once this much waits for the next batch, which is half of a batch.
const TURNS_FROM_BYTES: usize = 128 << 10;
/// The largest message that may use the reserve, while bursts have used up the usual room.
const RESERVE_MESSAGE_BYTES_MAX: u32 = 64 << 10;
/// The longest wait for this replica, or the others, to apply a committed entry.
const APPLY_WAIT: Duration = Duration::from_secs(10);

/// A wall clock that is this close to the log time, in milliseconds, counts as right.
pub(crate) const SKEW_TOLERATED: state::Millis = 1000;

/// How long a change that nobody waits for may wait to share a commit with others.
const BATCH_DELAY: Duration = Duration::from_millis(20);

pub(crate) struct Replica {
    pub(crate) log: Arc<SessionLog>,
    /// Events for the hooks.
    pub(crate) reports: Inbox<Report>,
    /// Broadcasts whose OfflineMessage hooks have not fired.
    pub(crate) broadcasts: Inbox<Broadcast>,
    /// Wills, delayed and retained messages and events, for this node's clean sessions.
    pub(crate) published: Inbox<Published>,
    pub(crate) will_due: Notify,
    pub(crate) ended_groups: EndedGroups,
    inner: Mutex<Inner>,
    schedule: Schedule,
    env: Arc<Env>,
    progress: Notify,
    deferred: Notify,
    /// [`State::has_work`], [`State::wants_stubs`], [`State::applied`] and [`State::last_id`], readable without the lock.
    has_work: AtomicBool,
    wants_stubs: AtomicBool,
    applied: AtomicU64,
    last_id: AtomicU64,
    started: Instant,
}

impl_send_sync! {
    Replica: log, reports, broadcasts, published, will_due, ended_groups, inner, schedule, env, progress, deferred,
    has_work, wants_stubs, applied, last_id, started
}

struct Inner {
    node: Node,
    /// This is a tree, because a hash table would pause the log each time it grows.
    mailboxes: BTreeMap<ConnectionId, Arc<Mailbox>>,
    logins: HashMap<ConnectionId, oneshot::Sender<Result<Attached, Failure>>>,
    /// The tasks that wait for the result of a proposal, by its ticket.
    waiters: HashMap<u64, oneshot::Sender<Result<Committed, Failure>>>,
    /// QoS 0 messages on their way to offline sessions: the last id when they were routed, by their tickets.
    unawaited: BTreeMap<u64, u64>,
    /// The proposals of the current entry that a limit of a user or a queue has refused, by their tickets.
    limits_reached: HashMap<u64, state::DiscardCause>,
    /// The ticket of the last proposal that a single node must sync.
    sync_until: u64,
}

/// A message that the log publishes to this node's clean sessions.
pub(crate) enum Published {
    /// A message and its topics. One with a list has a topic for each user.
    Content(state::Blob, Vec<Box<str>>),
    /// An event that refers to a stored message.
    Event(content::Stored),
}

/// The result of an accepted login: the connection now has its session.
#[derive(Clone, Copy)]
pub(crate) struct Attached {
    pub(crate) connection: ConnectionId,
    pub(crate) is_present: bool,
    /// See [`state::Event::Accepted`].
    pub(crate) barrier: u64,
}

/// Whether a single node waits for the disk. A cluster always does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flush {
    Now,
    Later,
}

impl Flush {
    pub(crate) fn now_if(condition: bool) -> Self {
        if condition { Self::Now } else { Self::Later }
    }
}

impl Replica {
    pub(crate) fn new(env: Arc<Env>, log: Arc<SessionLog>) -> Self {
        let (mailboxes, logins, waiters, unawaited, limits_reached) = Default::default();
        let pending_bytes_max = scaled_limit(PENDING_BYTES_MAX, log.config().memory_bytes);
        let mut node = Node::new(log.process(), NodeConfig { pending_bytes_max, retry_millis: RETRY_MILLIS });
        node.take_turns(TURNS_FROM_BYTES);
        let inner = Inner { node, mailboxes, logins, waiters, unawaited, limits_reached, sync_until: 0 };
        let (reports, published, will_due, progress, deferred, applied, last_id) = Default::default();
        let (inner, started) = (Mutex::new(inner), Instant::now());
        Self {
            log,
            reports,
            broadcasts: Inbox::default(),
            has_work: AtomicBool::new(false),
            wants_stubs: AtomicBool::new(false),
            published,
            will_due,
            ended_groups: EndedGroups::default(),
            inner,
            schedule: Schedule::default(),
            env,
            progress,
            deferred,
            applied,
            last_id,
            started,
        }
    }

    pub(crate) fn read<T>(&self, f: impl FnOnce(&State) -> T) -> T {
        f(&self.log.state())
    }

    /// Visits all sessions in the order of their Client Identifiers, until `visit` returns `false`. The log can apply
    /// entries between two pages.
    pub(crate) async fn scan(&self, after: &str, mut visit: impl FnMut(&state::Session) -> bool) {
        const PAGE: usize = 1000;
        let mut after: Box<str> = after.into();
        let mut page = |state: &State, after: &str| {
            state
                .sessions_after(after)
                .take(PAGE)
                .try_fold(None, |_, session| visit(session).then_some(Some(&session.client_id)))?
                .cloned()
        };
        while let Some(last) = self.read(|state| page(state, &after)) {
            after = last;
            tokio::task::yield_now().await;
        }
    }

    /// Why the store takes no message for offline sessions now, if that is so. The log checks its quotas again.
    pub(crate) fn store_refusal(&self) -> Option<Failure> {
        self.log.fault().map(Failure::from).or(self.log.is_full().then_some(state::Refusal::StoreFull.into()))
    }

    /// Refuses a message while the disk is full or fails.
    pub(crate) fn check_disk(&self) -> Result<(), Failure> {
        self.log.fault().inspect(|_| self.env.metrics().refused.inc()).map_or(Ok(()), |fault| Err(fault.into()))
    }

    /// Runs `f` on the node. Its proposals are sent at once, and its acknowledgements with the next batch.
    pub(crate) fn with_node<T>(&self, f: impl FnOnce(&mut Node, &State) -> T) -> T {
        self.read(|state| {
            let mut inner = self.inner.lock();
            let before = inner.node.pending();
            let result = f(&mut inner.node, state);
            let is_urgent = inner.node.pending() > before || inner.node.has_urgent_acks();
            self.schedule(is_urgent);
            if inner.node.has_urgent_acks() {
                self.log.skip_pause();
            }
            result
        })
    }

    /// Runs `f` on a connection's outbox, which is `None` once the connection has lost its session. This does not block
    /// other connections.
    pub(crate) fn with_outbox<T>(&self, mailbox: &Mailbox, f: impl FnOnce(Option<&mut OutboxGuard<'_>>) -> T) -> T {
        let (result, urgency) = self.read(|state| {
            let mut outbox = mailbox.outbox.get().and_then(|outbox| outbox.lock(state));
            (f(outbox.as_mut()), outbox.and_then(|outbox| outbox.urgency()))
        });
        if urgency == Some(Urgency::Now) {
            self.hurry();
        } else if urgency.is_some() {
            self.schedule(false);
        }
        result
    }

    /// Sends the acknowledgements at once, because a client waits for their commit.
    pub(crate) fn hurry(&self) {
        self.schedule.count_awaited();
        self.schedule(true);
    }

    /// Sends the deferred changes after [`BATCH_DELAY`]. Runs until it is cancelled.
    pub(crate) async fn send_deferred(self: Arc<Self>) {
        loop {
            self.deferred.notified().await;
            sleep(BATCH_DELAY).await;
            self.schedule(true);
        }
    }

    /// Sets a plugin's message to the log time if it has no creation time, or if the wall clock that dated it is wrong.
    pub(crate) fn in_log_time(&self, publish: Publish) -> Publish {
        let is_right = publish.create_time.is_some() && self.log.clock_skew().abs() < SKEW_TOLERATED;
        if is_right { publish } else { publish.create_time(self.log.now()) }
    }

    pub(crate) fn last_id(&self) -> u64 {
        self.last_id.load(Ordering::Acquire)
    }

    /// Whether a stream may hold messages for a connection that has not been signalled yet.
    pub(crate) fn has_work(&self) -> bool {
        self.has_work.load(Ordering::Acquire)
    }

    pub(crate) fn wants_stubs(&self) -> bool {
        self.wants_stubs.load(Ordering::Relaxed)
    }

    /// Whether the log takes an [`Operation`].
    pub(crate) fn has_operations(&self) -> bool {
        self.has(Feature::Operations)
    }

    /// Whether the cluster version in force has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.version())
    }

    /// The cluster version in force.
    pub(crate) fn version(&self) -> u16 {
        self.log.version()
    }

    pub(crate) fn mailbox(&self, connection: ConnectionId) -> Option<(Arc<Mailbox>, SessionIdentity)> {
        let inner = self.inner.lock();
        inner.mailboxes.get(&connection).cloned().zip(inner.node.identity(connection))
    }

    /// Waits for an election in progress to end. Afterwards the replica has every acknowledged subscription, or there
    /// is no quorum.
    pub(crate) async fn hold(&self) -> Availability {
        match self.log.availability() {
            Availability::Waiting => Box::pin(self.log.settled()).await,
            settled => settled,
        }
    }

    /// Whether a message may be acknowledged after [`Self::hold`]. Without a lease the replica may lack its subscribers.
    pub(crate) fn may_acknowledge(&self, availability: Availability) -> bool {
        availability == Availability::Leased || self.env.settings().acks_without_quorum
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        matches!(self.log.availability(), Availability::NoQuorum | Availability::Excluded)
    }

    /// Attaches a connection to its session. Do not cancel the call, and detach the connection when it ends.
    pub(crate) async fn attach(
        &self,
        attach: Attach,
        holder: Option<SessionIdentity>,
        client: Client,
        mailbox: Arc<Mailbox>,
        flush: Flush,
    ) -> Result<Attached, Failure> {
        let (sender, outcome) = oneshot::channel();
        let version = self.version();
        mailbox.is_trusted.store(client.is_superuser, Ordering::Relaxed);
        let proposed = self.when_there_is_room(Submitter::Urgent, flush, |inner| {
            let id = inner.node.connect(version, attach, holder, client)?;
            mailbox.connection.get_or_init(|| id);
            inner.mailboxes.insert(id, mailbox);
            inner.logins.insert(id, sender);
            Ok(id)
        });
        let id = proposed.await?;
        let outcome = timeout(COMMIT_WAIT, outcome).await.unwrap_or(Ok(Err(Failure::TimedOut)));
        outcome.unwrap_or(Err(Failure::NoQuorum)).inspect_err(|_| self.detach(id, Detach::default()))
    }

    /// Ends a connection, unless that has happened already.
    pub(crate) fn detach(&self, id: ConnectionId, detach: Detach) {
        self.read(|state| {
            let mut inner = self.inner.lock();
            inner.logins.remove(&id);
            // In a takeover on this node, the end of the old connection shares the commit of the new one's login.
            let mailbox = inner.mailboxes.remove(&id).filter(|mailbox| !mailbox.is_taken_over());
            let session = mailbox.and_then(|_| inner.node.session(state, id));
            inner.node.detach(id, detach);
            // The end of a clean session without a Will or logged subscriptions can wait for the next batch. It frees
            // only the Client Identifier, and logins wait briefly for that.
            let is_urgent = session.is_some_and(|session| {
                session.is_persistent || session.has_will() || !session.subscriptions.is_empty()
            });
            self.schedule(is_urgent);
        });
    }

    /// Proposes a change to a connection's session.
    pub(crate) async fn request(&self, id: ConnectionId, request: Request, flush: Flush) -> Result<Commit, Failure> {
        self.submit(Submitter::Connection(id), flush, |node| node.request(id, request)).await
    }

    /// Proposes a message, which may have an addressee. A connection's message is refused once it has lost its session.
    pub(crate) async fn publish(
        &self,
        submitter: Submitter,
        publication: Box<Publication>,
        addressee: Option<SessionIdentity>,
        flush: Flush,
    ) -> Result<Commit, Failure> {
        let version = self.version();
        if version < publication.version() {
            return Err(Failure::OldVersion(publication.version()));
        }
        let connection = if let Submitter::Connection(id) = submitter { Some(id) } else { None };
        self.submit(submitter, flush, |node| {
            node.propose_message(version, submitter, connection, *publication, addressee)
        })
        .await
    }

    /// Proposes a change to a session that may be connected elsewhere, or not at all.
    pub(crate) async fn change_session(
        &self,
        (handle, identity): (state::Handle, SessionIdentity),
        request: Request,
        flush: Flush,
    ) -> Result<Commit, Failure> {
        let identities = Identities { session: Some(identity), addressee: None };
        self.propose_for(Submitter::Session(identity), Command::Session(handle, request), identities, flush).await
    }

    /// Proposes a command that names no session by number.
    pub(crate) async fn propose(&self, command: Command, flush: Flush) -> Result<Commit, Failure> {
        self.propose_for(Submitter::Node, command, Identities::default(), flush).await
    }

    /// Proposes a command in the turn of `submitter`, with the identities of the sessions that it names.
    pub(crate) async fn propose_for(
        &self,
        submitter: Submitter,
        command: Command,
        identities: Identities,
        flush: Flush,
    ) -> Result<Commit, Failure> {
        self.submit(submitter, flush, |node| node.propose(submitter, command, identities)).await
    }

    /// Proposes a durable operation, with the identity of the session that it names.
    pub(crate) async fn propose_operation(
        &self,
        operation: Operation,
        session: Option<SessionIdentity>,
    ) -> Result<Commit, Failure> {
        self.propose_operation_for(session.map_or(Submitter::Node, Submitter::Session), operation, session).await
    }

    /// Proposes an operator's durable operation. It waits for no burst, so it may overtake earlier proposals.
    pub(crate) async fn operate(&self, operation: Operation) -> Result<Commit, Failure> {
        self.propose_operation_for(Submitter::Operator, operation, None).await
    }

    /// Like [`Self::propose_operation`], in the turn of `submitter`.
    pub(crate) async fn propose_operation_for(
        &self,
        submitter: Submitter,
        operation: Operation,
        session: Option<SessionIdentity>,
    ) -> Result<Commit, Failure> {
        if self.version() < operation.version() {
            return Err(Failure::OldVersion(operation.version()));
        }
        let identities = Identities { session, addressee: None };
        self.submit(submitter, Flush::Now, |node| node.propose_operation(submitter, operation, identities)).await
    }

    /// Makes a large message, or one of a large request, wait for the disk and for the usual room. A few such messages
    /// would use up the reserve for logins and chats.
    pub(crate) async fn wait_if_large(&self, submitter: Submitter, message: &state::Message) -> Result<(), Failure> {
        if message.size.get() <= RESERVE_MESSAGE_BYTES_MAX && !matches!(submitter, Submitter::Bulk(_)) {
            return Ok(());
        }
        let may_proceed = || self.is_cut_off() || self.inner.lock().node.has_room();
        let waiting =
            async { self.log.wait_for_flush(COMMIT_WAIT).await && self.until(COMMIT_WAIT, may_proceed).await };
        if Box::pin(waiting).await { Ok(()) } else { Err(Failure::TimedOut) }
    }

    /// Proposes a QoS 0 message that was routed at `last_id`. Nobody waits for its result.
    pub(crate) async fn propose_unawaited(
        &self,
        submitter: Submitter,
        publication: Box<Publication>,
        addressee: Option<SessionIdentity>,
        last_id: u64,
    ) -> Result<(), Failure> {
        let proposed = self.when_there_is_room(submitter, Flush::Later, |inner| {
            let ticket = inner.node.propose_message(self.version(), submitter, None, *publication, addressee)?;
            inner.unawaited.insert(ticket, last_id);
            Ok(())
        });
        proposed.await
    }

    /// Whether a message from [`Self::propose_unawaited`] may still be on its way to a session that has since attached
    /// at `epoch`.
    pub(crate) fn has_unawaited_before(&self, epoch: u64) -> bool {
        self.inner.lock().unawaited.first_key_value().is_some_and(|(_, last_id)| *last_id < epoch)
    }

    /// Waits until this replica has all that was committed, or proposed here, before the call.
    pub(crate) async fn catch_up(&self) -> Result<Committed, Failure> {
        self.catch_up_with(Submitter::Node).await
    }

    /// Waits until this replica has all that was committed before the call. It waits for no burst.
    pub(crate) async fn refresh(&self) -> Result<Committed, Failure> {
        self.catch_up_with(Submitter::Operator).await
    }

    /// Like [`Self::catch_up`], without waiting for the proposals of other submitters.
    pub(crate) async fn catch_up_with(&self, submitter: Submitter) -> Result<Committed, Failure> {
        self.propose_for(submitter, Command::Beat, Identities::default(), Flush::Later).await?.done().await
    }

    /// Waits until this node has applied an entry and delivered its messages to the clean sessions. Gives up if the
    /// node loses the quorum or is excluded.
    pub(crate) async fn reach(&self, index: u64) {
        let is_reached = || self.applied.load(Ordering::Acquire) >= index || self.is_cut_off();
        if !is_reached() {
            Box::pin(self.until(APPLY_WAIT, is_reached)).await;
        }
        self.published.handled(APPLY_WAIT).await;
    }

    /// Waits until every node has applied an entry or has lost its lease.
    pub(crate) async fn reach_everywhere(&self, index: u64) -> Result<(), Failure> {
        timeout(APPLY_WAIT, self.log.applied_everywhere(index)).await.map_err(|_| Failure::TimedOut)
    }

    /// Checks `condition` after each entry, and returns whether it held within `limit`.
    pub(crate) async fn until(&self, limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
        let waiting = async {
            loop {
                let progress = self.progress.notified();
                if condition() {
                    return;
                }
                progress.await;
            }
        };
        timeout(limit, waiting).await.is_ok()
    }

    /// Fails everything that waits for the log. The proposals stay, and may still be applied.
    pub(crate) fn give_up(&self) {
        let mut inner = self.inner.lock();
        // Their publishers send them again, possibly as other clients, and an old copy must not follow a newer message.
        inner.node.settle_order();
        inner.waiters.clear();
        inner.logins.clear();
        self.progress.notify_waiters();
    }

    fn schedule(&self, is_urgent: bool) {
        if is_urgent {
            self.schedule.hurry();
            self.log.wake();
        } else if self.schedule.defer() {
            self.deferred.notify_one();
        }
    }

    /// Proposes a change once there is room for `submitter`. `propose` returns the proposal's ticket.
    pub(crate) async fn submit(
        &self,
        submitter: Submitter,
        flush: Flush,
        propose: impl FnOnce(&mut Node) -> Result<u64, ProposeError>,
    ) -> Result<Commit, Failure> {
        let (sender, outcome) = oneshot::channel();
        let proposed = self.when_there_is_room(submitter, flush, |inner| {
            let ticket = propose(&mut inner.node)?;
            inner.waiters.insert(ticket, sender);
            Ok(())
        });
        proposed.await.map(|()| Commit(outcome))
    }

    async fn when_there_is_room<T>(
        &self,
        submitter: Submitter,
        flush: Flush,
        propose: impl FnOnce(&mut Inner) -> Result<T, ProposeError>,
    ) -> Result<T, Failure> {
        let (mut propose, mut outcome) = (Some(propose), Err(Failure::TimedOut));
        let mut attempt = || {
            // The lock comes first, so that `give_up` finds every proposal that has passed this check.
            let mut inner = self.inner.lock();
            if self.is_cut_off() {
                outcome = Err(Failure::NoQuorum);
                return true;
            }
            let Some(propose) = propose.take_if(|_| inner.node.has_room_for(submitter)) else { return false };
            outcome = propose(&mut inner).map_err(|_| state::Refusal::Stale.into());
            if outcome.is_ok() && flush == Flush::Now {
                inner.sync_until = inner.node.last_ticket();
            }
            self.schedule(true);
            true
        };
        if !attempt() {
            Box::pin(self.until(COMMIT_WAIT, attempt)).await;
        }
        outcome
    }
}
