//! The sessions as this node knows them: all of them in the replica, and its own connections in the table.
//!
//! This part needs no other plugin, so it serves the API while the node starts.

pub(crate) mod access;
pub(crate) mod accounts;
pub(crate) mod adoption;
pub(crate) mod log_watch;
pub(crate) mod login_pause;
pub(crate) mod losses;
pub(crate) mod mirror;
pub(crate) mod parked;
pub(crate) mod retention;
pub(crate) mod rewrites;
pub(crate) mod session;
mod shards;
pub(crate) mod shared_queues;
pub(crate) mod slots;
pub(crate) mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_core::{Health, Principals};
use ciqadamq_session_state::{
    self as state, Command, Identities, NodeId, Operation, Owner, Refusal, Request, State, Submitter, Totals,
};
use futures::FutureExt as _;
use rmqtt::context::ServerContext;
use rmqtt::types::{ConnectInfo, DisconnectInfo};
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};

use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::base::send_sync::impl_send_sync;
use crate::replica::content::Contents;
use crate::replica::view::View;
use crate::replica::{Flush, Replica};
use crate::sessions::accounts::Accounts;
use crate::sessions::login_pause::LoginPause;
use crate::sessions::losses::Losses;
use crate::sessions::session::{EngineSession, Session};
use crate::sessions::table::{LOCK_WAIT, Table};

/// Connections that a drain closes at once.
const CLOSE_BATCH: usize = 2048;
/// The longest wait for one batch of connections to close before the next batch starts.
const CLOSE_BATCH_WAIT: Duration = Duration::from_millis(100);

pub(crate) struct Sessions {
    env: Arc<Env>,
    replica: Arc<Replica>,
    table: Table,
    accounts: Arc<Accounts>,
    losses: Losses,
    contents: Contents,
    principals: Arc<Principals>,
    /// A separate rmqtt context for the objects of offline sessions. It keeps them out of the gauges and session
    /// storage.
    scratch: ServerContext,
    is_draining: AtomicBool,
    login_pause: LoginPause,
}

impl_send_sync!(Sessions: env, replica, table, accounts, losses, contents, principals, scratch, is_draining, login_pause);

impl Sessions {
    pub(crate) async fn new(
        env: Arc<Env>,
        replica: Arc<Replica>,
        principals: Arc<Principals>,
        health: Arc<Health>,
    ) -> Self {
        let scratch = ServerContext::new().node_id(env.scx().node.id()).busy_check_enable(false).build().await;
        let contents = Contents::new(replica.log.config().memory_bytes);
        Self {
            env,
            replica,
            table: Table::default(),
            accounts: Arc::default(),
            losses: Losses::default(),
            contents,
            principals,
            scratch,
            is_draining: AtomicBool::new(false),
            login_pause: LoginPause::new(health),
        }
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn accounts(&self) -> &Arc<Accounts> {
        &self.accounts
    }

    pub(crate) fn login_pause(&self) -> &LoginPause {
        &self.login_pause
    }

    pub(crate) fn losses(&self) -> &Losses {
        &self.losses
    }

    pub(crate) fn contents(&self) -> &Contents {
        &self.contents
    }

    pub(crate) fn principals(&self) -> &Principals {
        &self.principals
    }

    /// Starts the drain. No login is accepted afterwards.
    pub(crate) fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::SeqCst);
    }

    /// Asks every connection to close, in batches. If all connections woke at once, the tasks of the logs and the API
    /// would wait behind them.
    pub(crate) async fn close_in_batches(&self) {
        let mut batch: Vec<Arc<Session>> = Vec::new();
        for session in self.table.all() {
            session.mailbox.request_close(Close::shutting_down());
            batch.push(session);
            if batch.len() == CLOSE_BATCH {
                let all_gone = async {
                    for session in batch.drain(..) {
                        session.gone.wait().await;
                    }
                };
                // A slow hook must not hold up the other connections.
                timeout(CLOSE_BATCH_WAIT, all_gone).await.ok();
            }
        }
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Ends a session, wherever it is connected, if its owner meets `condition`. Returns whether it did.
    pub(crate) async fn end(
        &self,
        client_id: &str,
        publish_will: bool,
        condition: impl Fn(&Owner) -> bool,
    ) -> Result<bool, Failure> {
        let deadline = Instant::now() + LOCK_WAIT;
        while Instant::now() < deadline {
            let copy = |session: &state::Session| ((session.handle(), session.identity()), session.owner.clone());
            let found = self.replica.read(|state| state.session(client_id).map(copy));
            let Some(((handle, identity), _)) = found.filter(|(_, owner)| condition(owner)) else { return Ok(false) };
            let end = Command::Session(handle, Request::End { publish_will });
            let identities = Identities { session: Some(identity), addressee: None };
            // The session's own turn would follow its burst, which may be the reason to end it.
            match self.replica.propose_for(Submitter::Operator, end, identities, Flush::Now).await?.done().await {
                Err(Failure::Refused(Refusal::Stale | Refusal::Unknown)) => {}
                outcome => return self.replica.reach_everywhere(outcome?.index).await.map(|()| true),
            }
        }
        Err(Failure::TimedOut)
    }

    /// Discards a session's waiting messages in the log, and returns their number. `None` if there is no such session.
    pub(crate) async fn purge(&self, client_id: &str) -> Result<Option<usize>, Failure> {
        let deadline = Instant::now() + LOCK_WAIT;
        while Instant::now() < deadline {
            let found =
                self.replica.read(|state| state.session(client_id).map(|found| (found.handle(), found.identity())));
            let Some((handle, identity)) = found else { return Ok(None) };
            let purge =
                self.replica.propose_operation_for(Submitter::Operator, Operation::Purge(handle), Some(identity));
            match purge.await?.done().await {
                Err(Failure::Refused(Refusal::Stale)) => {}
                outcome => {
                    let committed = outcome?.durable()?;
                    self.replica.reach_everywhere(committed.index).await?;
                    return Ok(Some(committed.reply.discarded_messages().unwrap_or(0)));
                }
            }
        }
        Err(Failure::TimedOut)
    }

    /// A connected session's waiting and unacknowledged messages.
    pub(crate) fn counts(&self, session: &Session) -> (usize, usize) {
        let logged = self
            .replica
            .read(|state| session.logged(state).map(|session| (state.queued(session), session.in_flight().len())));
        session.mailbox.counts(logged.unwrap_or_default())
    }

    /// Returns a predicate for the sessions that this node lists and counts. Those are its own sessions and, on the
    /// first live node, also the sessions of nodes that are down.
    pub(crate) fn is_listed_here(&self, state: &State) -> impl Fn(&state::Session) -> bool + use<> {
        let is_listed = self.lists_node(state);
        move |session| is_listed(session.node)
    }

    /// The totals of the sessions that this node lists.
    pub(crate) fn listed_totals(&self, state: &State) -> Totals {
        let is_listed = self.lists_node(state);
        let mut sum = Totals::default();
        state.totals().filter(|(node, _)| is_listed(*node)).for_each(|(_, totals)| sum.add(totals));
        sum
    }

    /// Whether this is the first live node. That node counts the messages that belong to no node: those in groups and
    /// streams, and delayed ones.
    pub(crate) fn is_first(&self, state: &State) -> bool {
        state.live_processes().next() == Some(self.replica.log.process())
    }

    fn lists_node(&self, state: &State) -> impl Fn(NodeId) -> bool + use<> {
        let (me, live) =
            (self.env.scx().node.id(), state.live_processes().map(|process| process.node).collect::<Vec<_>>());
        move |node| node == me || live.first() == Some(&me) && !live.contains(&node)
    }

    /// rmqtt's object for a session that has no connection on this node.
    pub(crate) fn engine_of(&self, view: &View) -> Option<EngineSession> {
        let (mut info, listener) = (view.info(), self.env.listener().clone());
        if let ConnectInfo::V5(_, connect) = &mut info {
            connect.session_expiry_interval_secs = view.expiry_secs;
        }
        let (id, info) = (info.id().clone(), Arc::new(info));
        let building = async {
            let fitter = self.env.scx().extends.fitter_mgr().await.create(info.clone(), id.clone(), listener.clone());
            let disconnect = (!view.is_online).then(|| DisconnectInfo::new(view.since));
            EngineSession::new(
                id.clone(),
                self.scratch.clone(),
                usize::MAX,
                listener.clone(),
                fitter,
                None,
                listener.max_inflight,
                view.created_at,
                info,
                false,
                false,
                view.is_online,
                id.create_time,
                view.subscription_map(),
                disconnect,
                None,
            )
            .await
        };
        // The future completes at once, because it awaits only locks that nobody writes after start-up.
        unconstrained(building).now_or_never()?.ok()
    }
}
