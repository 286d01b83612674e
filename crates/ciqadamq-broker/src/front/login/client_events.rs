//! Keeps the events of one Client Identifier in order, so that the last one tells whether the client is connected.
//!
//! rmqtt-sys-topic publishes each event from a task of its own, so a later event can overtake an earlier one. A hook
//! therefore gives each event a [`Turn`], which its message waits for.
//!
//! If the client's previous connection was on another node, its login waits until that node has sent the old
//! connection's events. If that node is too slow, it does not publish the end of the old connection at all.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Lane, Peers};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Epoch, Millis};
use parking_lot::Mutex;
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, ReturnType, Type};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::base::env::Env;
use crate::base::failure::COMMIT_WAIT;
use crate::base::message::Message;
use crate::base::official::{SYS_TOPIC, WEB_HOOK};
use crate::replica::view::View;
use crate::sessions::Sessions;

pub(crate) const SERVICE: &str = "client-events";

/// The priority of our hooks. They run just before those of rmqtt-sys-topic, which have priority 0.
const PRIORITY: Priority = 1;
/// The longest wait of a login for the node of the previous connection.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);
/// The previous node must begin to publish within this time after the new login. That leaves the rest of
/// [`HANDOVER_WAIT`] for the delivery.
const HANDOVER_MILLIS: Millis = 500;
/// A connection that ended at least this long ago is assumed to have sent its events.
const RECENT_MILLIS: Millis = 2000;
/// A turn is abandoned if its message has not arrived after this time. That happens if a plugin rewrites the message.
const CLAIM_WAIT: Duration = Duration::from_secs(5);
/// The most unclaimed turns of one client. Further events get no turn, and may be published out of order.
const TURNS_MAX: usize = 64;
const POLL: Duration = Duration::from_millis(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Created,
    Connected,
    Disconnected,
    Terminated,
}

/// A place in the order of a client's events. Dropping it lets the next event be published.
pub(crate) struct Turn {
    previous: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
}

/// The events of one Client Identifier that are not published yet.
#[derive(Default)]
struct Line {
    /// The turns whose messages have not come yet, and when each was given out.
    unclaimed: VecDeque<(Kind, Turn, Instant)>,
    /// A channel that closes when the latest turn is dropped.
    last: Option<oneshot::Receiver<()>>,
    /// The logins on other nodes that wait for these events.
    followers: usize,
}

/// Asks a node to finish the events of a connection.
#[derive(Serialize, Deserialize)]
pub(crate) struct Handover {
    pub(crate) client_id: Box<str>,
    pub(crate) epoch: u64,
}

pub(crate) struct ClientEvents {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    /// `None` on a single node.
    peers: Option<Arc<dyn Peers>>,
    lines: Mutex<HashMap<Box<str>, Line>>,
}

impl ClientEvents {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, peers: Option<Arc<dyn Peers>>) -> Self {
        Self { env, sessions, peers, lines: Mutex::default() }
    }

    pub(crate) async fn add_hooks(self: &Arc<Self>) {
        let register = self.env.scx().extends.hook_mgr().register();
        for hook in [Type::SessionCreated, Type::ClientConnected, Type::ClientDisconnected, Type::SessionTerminated] {
            register.add_priority(hook, PRIORITY, Box::new(GiveTurn(self.clone()))).await;
        }
        register.start().await;
    }

    /// Waits until the previous connection's events are published, if a plugin reports such events. Gives up after
    /// [`HANDOVER_WAIT`].
    pub(crate) async fn follow(&self, previous: &View, epoch: Epoch) {
        let scx = self.env.scx();
        if ![SYS_TOPIC, WEB_HOOK].iter().any(|plugin| scx.plugins.is_active(plugin)) {
            return;
        }
        let replica = self.sessions.replica();
        let is_recent = previous.is_online || replica.log.now() - previous.since < RECENT_MILLIS;
        let is_live = replica.read(|state| state.live_processes().any(|process| process.node == previous.node));
        if let Some(peers) = self.peers.as_ref().filter(|_| is_recent && is_live && previous.node != scx.node.id()) {
            let request = Handover { client_id: previous.client_id.clone(), epoch: epoch.0 };
            let call = async {
                let body = postcard::to_stdvec(&request)?;
                anyhow::Ok(peers.call(previous.node, SERVICE, Lane::Common, body, HANDOVER_WAIT).await?)
            };
            if let Err(error) = Box::pin(call).await {
                debug!(client_id = &*previous.client_id, %error, "the previous node did not finish its events");
            }
        }
        // Events carry a timestamp in milliseconds, and the new connection's events must have a later one.
        sleep(Duration::from_millis(1)).await;
    }

    /// Waits until a plugin's message may be published. Hold the returned turn until the message is published.
    ///
    /// # Errors
    /// Fails if the message reports the end of a connection and the client may already be connected to another node.
    pub(crate) async fn wait_turn(&self, message: &Message) -> Result<Option<Turn>, Outdated> {
        let event = message.from.is_system().then(|| parse(&message.publish.topic)).flatten();
        let Some((client_id, kind)) = event else { return Ok(None) };
        let Some(mut turn) = self.claim(client_id, kind) else { return Ok(None) };
        turn.wait().await;
        if matches!(kind, Kind::Disconnected | Kind::Terminated) && !self.may_report_end(client_id).await {
            debug!(client_id, "event dropped: the client may be connected to another node");
            return Err(Outdated);
        }
        Ok(Some(turn))
    }

    /// Removes finished and abandoned turns. Runs until it is cancelled.
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let mut lines = self.lines.lock();
            lines.retain(|_, line| {
                line.unclaimed.retain(|(_, _, given)| given.elapsed() < CLAIM_WAIT);
                let is_busy = line.last.as_mut().is_some_and(|last| last.try_recv() == Err(TryRecvError::Empty));
                if !is_busy {
                    line.last = None;
                }
                is_busy || line.followers > 0 || !line.unclaimed.is_empty()
            });
            lines.shrink_to_fit();
        }
    }

    fn with_line<T>(&self, client_id: &str, f: impl FnOnce(&mut Line) -> T) -> T {
        f(self.lines.lock().entry(client_id.into()).or_default())
    }

    fn claim(&self, client_id: &str, kind: Kind) -> Option<Turn> {
        self.with_line(client_id, |line| {
            let position = line.unclaimed.iter().position(|(expected, ..)| *expected == kind)?;
            line.unclaimed.remove(position).map(|(_, turn, _)| turn)
        })
    }

    /// Whether the end of a connection may still be published. That is so if the client is not connected to another
    /// node, or if its login there is still waiting for this node.
    async fn may_report_end(&self, client_id: &str) -> bool {
        let replica = self.sessions.replica();
        let deadline = Instant::now() + COMMIT_WAIT;
        // Without a lease, the replica may not know of a login on another node.
        while replica.hold().await != Availability::Leased {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(SWEEP_INTERVAL).await;
        }
        let connected_elsewhere = replica.read(|state| {
            let session = state.session(client_id)?;
            let (process, _) = session.connection()?;
            (process.node != self.env.scx().node.id()).then_some(session.since)
        });
        let Some(since) = connected_elsewhere else { return true };
        while replica.log.now() < since + HANDOVER_MILLIS && Instant::now() < deadline {
            if self.with_line(client_id, |line| line.followers > 0) {
                return true;
            }
            sleep(POLL).await;
        }
        false
    }

    /// Returns when the connection has ended and its events are published. Hold the result until the events have
    /// reached the other nodes.
    pub(crate) async fn hand_over<'a>(&'a self, Handover { client_id, epoch }: &'a Handover) -> Follower<'a> {
        let follower = Follower::new(self, client_id);
        if let Some(session) = self.sessions.table().get(client_id).filter(|session| session.handle.epoch.0 <= *epoch) {
            session.wait_gone(HANDOVER_WAIT).await;
        }
        self.with_line(client_id, Line::next_turn).wait().await;
        follower
    }
}

/// The error for an event that must not be published, because it could follow a newer one.
pub(crate) struct Outdated;

impl Turn {
    async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            // Nothing is sent on the channel: it closes when the previous turn ends. After the timeout, the event is
            // published out of order.
            drop(timeout(2 * COMMIT_WAIT, previous).await);
        }
    }
}

impl Line {
    fn next_turn(&mut self) -> Turn {
        let (done, ended) = oneshot::channel();
        Turn { previous: self.last.replace(ended), _done: done }
    }
}

/// Counts a waiting login until it is dropped, so that the count stays right if the call is cancelled.
pub(crate) struct Follower<'a> {
    events: &'a ClientEvents,
    client_id: &'a str,
}

impl<'a> Follower<'a> {
    fn new(events: &'a ClientEvents, client_id: &'a str) -> Self {
        events.with_line(client_id, |line| line.followers += 1);
        Self { events, client_id }
    }
}

impl Drop for Follower<'_> {
    fn drop(&mut self) {
        self.events.with_line(self.client_id, |line| line.followers -= 1);
    }
}

struct GiveTurn(Arc<ClientEvents>);

#[async_trait]
impl Handler for GiveTurn {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let (session, kind) = match param {
            Parameter::SessionCreated(session) => (session, Kind::Created),
            Parameter::ClientConnected(session) => (session, Kind::Connected),
            Parameter::ClientDisconnected(session, _) => (session, Kind::Disconnected),
            Parameter::SessionTerminated(session, _) => (session, Kind::Terminated),
            _ => return (true, acc),
        };
        if self.0.env.scx().plugins.is_active(SYS_TOPIC) {
            self.0.with_line(&session.id.client_id, |line| {
                if line.unclaimed.len() < TURNS_MAX {
                    let turn = line.next_turn();
                    line.unclaimed.push_back((kind, turn, Instant::now()));
                }
            });
        }
        (true, acc)
    }
}

/// Reads `$SYS/brokers/NODE/clients/CLIENT_ID/EVENT`, or the same with `session`. The identifier may contain `/`.
fn parse(topic: &str) -> Option<(&str, Kind)> {
    let rest = topic.strip_prefix("$SYS/brokers/")?.splitn(3, '/').nth(2)?;
    let (client_id, event) = rest.rsplit_once('/')?;
    let kind = match event {
        "created" => Kind::Created,
        "connected" => Kind::Connected,
        "disconnected" => Kind::Disconnected,
        "terminated" => Kind::Terminated,
        _ => return None,
    };
    Some((client_id, kind))
}
