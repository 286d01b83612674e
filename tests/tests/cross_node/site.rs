//! The cluster under test.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{
    Account, BrokerOptions, Client, Cluster, Connect, HAPROXY_SOURCE, Link, Rest, Version, eventually, programs,
    random_token, request,
};
use serde_json::json;

/// How long a node may take to come back. Development builds on a busy machine are slow.
const BACK: Duration = Duration::from_secs(90);

/// Makes tests take turns, so that at most one node is down at a time.
static TURN: Mutex<()> = Mutex::new(());

/// The TCP and WebSocket addresses of a node or of HAProxy.
#[derive(Debug, Clone, Copy)]
pub struct Door {
    pub tcp: SocketAddr,
    pub ws: SocketAddr,
}

impl Door {
    pub fn addr(&self, link: &Link) -> SocketAddr {
        match link {
            Link::Tcp => self.tcp,
            Link::Ws { .. } => self.ws,
        }
    }

    /// Connects this user. The login must succeed.
    #[track_caller]
    pub fn client(&self, account: &Account, link: Link, client_id: &str) -> Client {
        let connect = Connect::new(Version::V5, link, client_id).login(&account.username, &account.password);
        Client::connect(&connect, self.addr(&connect.link)).accepted().0
    }
}

/// One node.
#[derive(Debug)]
pub struct Node {
    pub door: Door,
    pub rest: Rest,
}

/// The cluster and its HAProxy, reserved for one test.
pub struct Site {
    pub nodes: Vec<Node>,
    pub front: Option<Front>,
    users: Mutex<Vec<String>>,
    /// `None` for an external cluster.
    local: Option<Local>,
    _turn: MutexGuard<'static, ()>,
}

/// Processes that end with the test.
struct Local {
    cluster: Mutex<Cluster>,
    _haproxy: Option<ciqadamq_tests::Front>,
}

/// HAProxy.
#[derive(Debug, Clone, Copy)]
pub struct Front {
    pub door: Door,
    /// the source address of HAProxy's connections to the nodes
    pub ip: IpAddr,
}

impl Node {
    /// The node numbers, from 1, of the user's online sessions.
    #[track_caller]
    pub fn online(&self, account: &Account) -> Vec<usize> {
        let sessions = self.rest.get(&format!("/api/v1/sessions?userid={}&limit=1000", account.userid)).json();
        let online = sessions["sessions"].as_array().unwrap().iter().filter(|session| session["online"] == true);
        online.map(|session| session["node"].as_u64().unwrap() as usize).collect()
    }
}

impl Site {
    /// Returns the cluster once it is this test's turn and all nodes are ready.
    pub fn enter() -> Self {
        // A test that poisoned the lock has already reported its failure.
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let site = match variable("CIQADAMQ_NODES") {
            Some(nodes) => Self::external(&nodes, turn),
            None => Self::local(turn),
        };
        site.wait_ready();
        if let Some(front) = site.front {
            // HAProxy checks the nodes once a second.
            let nobody = Connect::new(Version::V5, Link::Tcp, "nobody").login("nobody", "nothing");
            eventually("HAProxy sees the nodes", || match Client::connect(&nobody, front.door.tcp) {
                Answer::Refused(_) => Some(()),
                _ => None,
            });
        }
        site
    }

    fn local(turn: MutexGuard<'static, ()>) -> Self {
        let cluster = Cluster::start(3, |_| {
            BrokerOptions::new().set("mqtt.proxy_protocol", true).set("mqtt.proxy_protocol_from", [HAPROXY_SOURCE])
        });
        let brokers = || cluster.ids().map(|n| &cluster[n]);
        let nodes = brokers().map(|b| Node { door: Door { tcp: b.tcp, ws: b.ws }, rest: b.rest.clone() }).collect();
        let has_haproxy = programs::optional("HAProxy", programs::locate("haproxy").is_some());
        let haproxy = has_haproxy.then(|| ciqadamq_tests::Front::start(brokers(), None));
        let ip = HAPROXY_SOURCE.parse().unwrap();
        let front = haproxy.as_ref().map(|haproxy| Front { door: Door { tcp: haproxy.tcp, ws: haproxy.ws }, ip });
        let local = Some(Local { cluster: Mutex::new(cluster), _haproxy: haproxy });
        Self { nodes, front, users: Mutex::default(), local, _turn: turn }
    }

    fn external(nodes: &str, turn: MutexGuard<'static, ()>) -> Self {
        let token = variable("CIQADAMQ_TOKEN").expect("CIQADAMQ_TOKEN");
        let node = |text: &str| {
            let [tcp, ws, api] = addresses(text);
            Node { door: Door { tcp, ws }, rest: Rest::new(api, token.clone()) }
        };
        let nodes: Vec<Node> = nodes.split_whitespace().map(node).collect();
        assert!(nodes.len() >= 3, "these stories need three nodes");
        let front = variable("CIQADAMQ_FRONT").map(|text| {
            let [tcp, ws] = addresses(&text);
            let ip = variable("CIQADAMQ_FRONT_IP").expect("CIQADAMQ_FRONT_IP").parse().unwrap();
            Front { door: Door { tcp, ws }, ip }
        });
        Self { nodes, front, users: Mutex::default(), local: None, _turn: turn }
    }

    /// Creates a user on the first node. Its username and userid are `name` with a random suffix.
    #[track_caller]
    pub fn user(&self, name: &str, superuser: bool) -> Account {
        let id = format!("{name}-{}", &random_token()[..12]);
        let account = Account { username: id.clone(), userid: id, password: random_token() };
        let body = json!({"username": account.username, "userid": account.userid, "password": account.password,
            "superuser": superuser});
        let response = self.nodes[0].rest.post("/api/v1/users", &body);
        assert_eq!(response.status, 201, "{}", response.text());
        self.users.lock().unwrap().push(account.username.clone());
        account
    }

    /// Kills a node with SIGKILL. Nodes are numbered from 1.
    #[track_caller]
    pub fn kill(&self, node: usize) {
        match &self.local {
            Some(local) => local.cluster.lock().unwrap().kill(node as u8),
            None => shell("CIQADAMQ_KILL", node),
        }
    }

    /// Starts a node again, and does not wait until it is ready.
    #[track_caller]
    pub fn start(&self, node: usize) {
        match &self.local {
            Some(local) => local.cluster.lock().unwrap()[node as u8].spawn(),
            None => shell("CIQADAMQ_START", node),
        }
    }

    /// Waits until all nodes are ready.
    #[track_caller]
    pub fn wait_ready(&self) {
        let since = Instant::now();
        for (n, node) in (1..).zip(&self.nodes) {
            loop {
                let answer = request(node.rest.addr, "GET", "/ready", &[], None).map(|r| (r.status, r.text()));
                if matches!(answer, Ok((200, _))) {
                    break;
                }
                assert!(since.elapsed() < BACK, "node {n} is not ready after {BACK:?}: {answer:?}");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }

    /// The number of the node that leads the routing cluster, or else the session log.
    #[track_caller]
    pub fn routes_leader(&self) -> usize {
        eventually("a leader", || {
            let view = self.nodes[0].rest.get("/api/v1/cluster").json();
            let rafts = &view["nodes"].as_array()?.iter().find(|node| node["id"] == 1)?["rafts"];
            let leader = rafts.get("routes").unwrap_or(&rafts["sessions"])["leader"].as_u64()? as usize;
            (leader > 0).then_some(leader)
        })
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for user in self.users.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            // Best effort: after a failed test the cluster may be in any state, and some users are already deleted.
            let bearer = format!("Bearer {}", self.nodes[0].rest.token);
            let headers = [("Authorization", bearer.as_str())];
            request(self.nodes[0].rest.addr, "DELETE", &format!("/api/v1/users/{user}"), &headers, None).ok();
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn addresses<const N: usize>(text: &str) -> [SocketAddr; N] {
    let list: Vec<SocketAddr> = text.split(',').map(|addr| addr.parse().unwrap()).collect();
    list.try_into().unwrap_or_else(|list| panic!("{N} addresses are needed, not {list:?}"))
}

#[track_caller]
fn shell(variable_name: &str, node: usize) {
    let line = variable(variable_name).unwrap_or_else(|| panic!("{variable_name}")).replace("{}", &node.to_string());
    let output = Command::new("sh").args(["-c", &line]).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}
