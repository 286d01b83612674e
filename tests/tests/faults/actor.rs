//! A client with a thread of its own. It follows the steps' orders, and connects again whenever it loses its connection.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ciqadamq_tests::{Broker, Random};

/// The longest time for which a role waits for input, before its actor looks for a new order.
pub const POLL: Duration = Duration::from_millis(100);
/// The time before a client tries again after a refusal.
pub const RETRY: Duration = Duration::from_millis(300);

/// The addresses of a node.
#[derive(Debug, Clone)]
pub struct Node {
    pub id: u8,
    pub mqtt: SocketAddr,
    pub amqp: Option<SocketAddr>,
    pub api: SocketAddr,
}

impl Node {
    pub fn of(id: u8, broker: &Broker) -> Self {
        Self { id, mqtt: broker.tcp, amqp: None, api: broker.rest.addr }
    }
}

/// Decides whether the loss of a connection is a violation.
pub trait Judge: Send + Sync {
    fn disconnected(&self, disconnect: &Disconnect<'_>);
}

/// A connection that has ended with [`Ended::Unexplained`].
pub struct Disconnect<'a> {
    pub name: &'a str,
    pub username: &'a str,
    pub node: u8,
    pub opened: Instant,
    pub text: &'a str,
}

/// What a phone or a worker does with a connection.
pub trait Role: Send + 'static {
    type Connection;

    /// Logs in. `secret` is a password or a token.
    fn connect(&mut self, node: &Node, secret: &str) -> Result<Self::Connection, Ended>;

    /// Does a little work.
    fn work(&mut self, connection: &mut Self::Connection) -> Result<(), Ended>;

    /// Closes a connection on purpose.
    fn leave(_connection: Self::Connection) {}
}

/// The end of a connection that the client has not asked for.
#[derive(Debug)]
pub enum Ended {
    /// The [`Judge`] looks for a cause. The text says what the client saw.
    Unexplained(String),
    /// The role has judged it already.
    Judged,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// The client has closed its connections.
    #[default]
    Stopped,
    /// The client makes a new connection, to this node or any. It leaves an earlier one open, and never reads that again.
    Running(Option<u8>),
    /// The client leaves its connection open, and never reads it again.
    Frozen,
    /// The client has closed its socket without a word.
    Killed,
}

/// Dropping the actor ends its thread.
pub struct Actor {
    pub username: String,
    name: String,
    orders: Arc<Mutex<Orders>>,
    thread: JoinHandle<()>,
}

#[derive(Clone, Default)]
struct Orders {
    mode: Mode,
    secret: String,
    /// The secret of the latest login that has succeeded.
    used_secret: String,
    /// The number of orders so far.
    given: u64,
    /// The latest order that the client has followed, or `None` while it lacks a connection that it should have.
    obeyed: Option<u64>,
    is_over: bool,
}

/// An actor's names and its first password or token.
pub struct Login<'a> {
    pub name: &'a str,
    pub username: &'a str,
    pub secret: &'a str,
}

impl Actor {
    /// The actor begins as [`Mode::Stopped`].
    pub fn start(role: impl Role, login: &Login<'_>, nodes: &[Node], judge: Arc<dyn Judge>, random: Random) -> Self {
        let orders = Arc::new(Mutex::new(Orders { secret: login.secret.into(), ..Orders::default() }));
        let runner = Runner {
            name: login.name.into(),
            username: login.username.into(),
            orders: orders.clone(),
            nodes: nodes.to_vec(),
            judge,
            random,
        };
        let thread = thread::spawn(move || runner.run(role));
        Self { username: login.username.into(), name: login.name.into(), orders, thread }
    }

    /// The client id, if the client has one.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn order(&self, mode: Mode) {
        let mut orders = self.orders.lock().unwrap();
        orders.mode = mode;
        orders.given += 1;
        self.thread.thread().unpark();
    }

    pub fn run(&self) {
        self.order(Mode::Running(None));
    }

    pub fn is_running(&self) -> bool {
        matches!(self.orders.lock().unwrap().mode, Mode::Running(_))
    }

    /// # Panics
    /// If the actor's thread has panicked.
    pub fn has_obeyed(&self) -> bool {
        assert!(!self.thread.is_finished(), "the thread of {} has failed", self.name);
        let orders = self.orders.lock().unwrap();
        orders.obeyed == Some(orders.given)
    }

    pub fn secret(&self) -> String {
        self.orders.lock().unwrap().secret.clone()
    }

    /// Whether the client runs, and has not logged in since [`Self::set_secret`].
    pub fn uses_old_secret(&self) -> bool {
        let orders = self.orders.lock().unwrap();
        matches!(orders.mode, Mode::Running(_)) && orders.used_secret != orders.secret
    }

    /// Sets the password or token of the next login.
    pub fn set_secret(&self, secret: &str) {
        self.orders.lock().unwrap().secret = secret.into();
    }
}

impl Drop for Actor {
    fn drop(&mut self) {
        self.orders.lock().unwrap().is_over = true;
        self.thread.thread().unpark();
    }
}

struct Runner {
    name: String,
    username: String,
    orders: Arc<Mutex<Orders>>,
    nodes: Vec<Node>,
    judge: Arc<dyn Judge>,
    random: Random,
}

struct Open<C> {
    connection: C,
    node: u8,
    since: Instant,
}

impl Runner {
    fn run<R: Role>(mut self, mut role: R) {
        let mut current = None::<Open<R::Connection>>;
        let mut abandoned = Vec::new();
        let mut followed = 0;
        let mut first_choice = None;
        loop {
            let Orders { mode, secret, given, is_over, .. } = self.orders.lock().unwrap().clone();
            if is_over {
                return;
            }
            if given != followed {
                followed = given;
                match (mode, current.take()) {
                    (Mode::Stopped, open) => {
                        abandoned.clear();
                        open.into_iter().for_each(|open| R::leave(open.connection));
                    }
                    (Mode::Killed, _) => abandoned.clear(),
                    (_, Some(open)) => abandoned = vec![open],
                    (_, None) => {}
                }
                first_choice = if let Mode::Running(node) = mode { node } else { None };
            }
            let is_running = matches!(mode, Mode::Running(_));
            self.orders.lock().unwrap().obeyed = (is_running == current.is_some()).then_some(given);
            match &mut current {
                Some(open) => {
                    if let Err(ended) = role.work(&mut open.connection) {
                        self.orders.lock().unwrap().obeyed = None;
                        self.judge(open, ended);
                        current = None;
                    }
                }
                None if is_running => current = self.connect(&mut role, first_choice.take(), &secret),
                None => thread::park(),
            }
        }
    }

    /// A failed login is no violation by itself, but the next step cannot begin until one succeeds.
    fn connect<R: Role>(&mut self, role: &mut R, node: Option<u8>, secret: &str) -> Option<Open<R::Connection>> {
        let chosen = self.nodes.iter().find(|known| Some(known.id) == node);
        let node = chosen.unwrap_or_else(|| self.random.pick(&self.nodes));
        let since = Instant::now();
        let Ok(connection) = role.connect(node, secret) else {
            thread::sleep(RETRY + self.random.millis(0, 300));
            return None;
        };
        self.orders.lock().unwrap().used_secret = secret.into();
        Some(Open { connection, node: node.id, since })
    }

    fn judge<C>(&self, open: &Open<C>, ended: Ended) {
        let Ended::Unexplained(text) = ended else { return };
        if !self.orders.lock().unwrap().is_over {
            let Self { name, username, .. } = self;
            self.judge.disconnected(&Disconnect { name, username, node: open.node, opened: open.since, text: &text });
        }
    }
}
