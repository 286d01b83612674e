//! A backend on each node that creates and deletes users, and logins that check what each node serves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::simulation::duration;
use ciqadamq_core::{Command, ExecuteError, NodeId, PasswordHash, User, UserDirectory as _, UserId, Username};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::run::Violation;
use crate::world::{Node, World};

/// What the clients have seen.
#[derive(Default)]
pub struct Ledger {
    /// Whether each user must exist. It lacks the users whose last change has an unknown result.
    expected: BTreeMap<String, bool>,
    last_deleted: Option<String>,
    names: u64,
    pub acknowledged: Vec<(NodeId, Instant)>,
    pub violations: Vec<Violation>,
}

pub struct Workload {
    pub world: Arc<World>,
    pub ledger: Mutex<Ledger>,
    /// No node is partitioned, so that even a read without a quorum must show every acknowledged change.
    pub is_connected: bool,
}

impl Workload {
    pub fn start(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for id in self.world.ids() {
            tasks.spawn(self.clone().provision(id));
            tasks.spawn(self.clone().log_in(id));
        }
        tasks
    }

    /// Creates a user through a node, and returns its name if that was acknowledged.
    pub async fn create(&self, id: NodeId) -> Option<String> {
        let name = {
            let mut ledger = self.ledger.lock();
            ledger.names += 1;
            format!("user{}", ledger.names)
        };
        let command = Command::Create {
            username: Username::new(&name).unwrap(),
            userid: UserId::new("u").unwrap(),
            password: PasswordHash("hash".into()),
            superuser: false,
            admin: false,
        };
        self.execute(id, command, true).await.then_some(name)
    }

    /// The acknowledged changes that these users lack, and the refused ones that they have.
    pub fn losses(&self, users: &[Arc<User>]) -> Vec<Violation> {
        let exists = |name: &str| users.iter().any(|user| user.username.as_str() == name);
        let ledger = self.ledger.lock();
        let wrong = ledger.expected.iter().filter(|(name, must_exist)| exists(name) != **must_exist);
        wrong.map(|(name, _)| Violation::Loss(name.clone())).collect()
    }

    async fn provision(self: Arc<Self>, id: NodeId) {
        loop {
            sleep(duration(300..700)).await;
            self.create(id).await;
            sleep(duration(300..700)).await;
            let Some(name) = self.create(id).await else { continue };
            if self.execute(id, Command::Delete { username: Username::new(&name).unwrap() }, false).await {
                self.ledger.lock().last_deleted = Some(name);
            }
        }
    }

    /// Returns whether the change was acknowledged. Afterwards the user `exists`, or not.
    async fn execute(&self, id: NodeId, command: Command, exists: bool) -> bool {
        let Some(node) = self.world.node(id) else { return false };
        let name = command.username().as_str().to_owned();
        self.ledger.lock().expected.remove(&name);
        let result = node.process.clone().run(node.users.execute(command)).await;
        let mut ledger = self.ledger.lock();
        match result {
            _ if !self.is_running(id, &node) => return false,
            Ok(_) => ledger.acknowledged.push((id, Instant::now())),
            Err(ExecuteError::Unavailable(_)) => {
                ledger.expected.insert(name, !exists);
                return false;
            }
            Err(_) => return false,
        }
        ledger.expected.insert(name, exists);
        true
    }

    async fn log_in(self: Arc<Self>, id: NodeId) {
        loop {
            sleep(duration(50..300)).await;
            let Some(node) = self.world.node(id) else { continue };
            let login = async {
                let Some(name) = self.ledger.lock().last_deleted.clone() else { return };
                let may_read = self.is_connected || node.users.up_to_date().await.is_ok();
                if may_read && self.is_running(id, &node) && matches!(node.users.get(&name), Ok(Some(_))) {
                    self.ledger.lock().violations.push(Violation::DeletedUserServed { node: id, name });
                }
            };
            node.process.clone().run(login).await;
        }
    }

    /// The longest time within a period in which a node has acknowledged nothing.
    pub fn longest_gap(&self, id: NodeId, since: Instant) -> Duration {
        let ledger = self.ledger.lock();
        let acks = ledger.acknowledged.iter().filter(|(node, at)| *node == id && *at > since).map(|(_, at)| *at);
        let times: Vec<_> = [since].into_iter().chain(acks).chain([Instant::now()]).collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    fn is_running(&self, id: NodeId, node: &Arc<Node>) -> bool {
        self.world.node(id).is_some_and(|current| Arc::ptr_eq(&current, node))
    }
}
