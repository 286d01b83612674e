//! Three nodes whose clocks and disks the test controls, and the checks that the tests share.

use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Cluster, Host, Outcome, Random, Role, Traffic, Version, eventually_within,
    happens_within, random_token,
};
use serde_json::{Value, json};

/// The longest wait for an election or a recovery. Development builds on a busy machine are slow.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub struct Site {
    pub cluster: Cluster,
    hosts: [Host; 3],
}

impl Site {
    /// Returns the site and its nodes. The first node leads the session log.
    pub fn start(options: BrokerOptions) -> (Self, [u8; 3]) {
        let hosts = [(); 3].map(|()| Host::build());
        let cluster = Cluster::start(3, |node| hosts[usize::from(node) - 1].run(options.clone()));
        cluster.wait_session_voters(&[1, 2, 3]);
        let nodes = cluster.by_role(Role::Leader);
        (Self { cluster, hosts }, nodes)
    }

    pub fn host(&self, node: u8) -> &Host {
        &self.hosts[usize::from(node) - 1]
    }

    /// Starts checked traffic on these nodes.
    pub fn traffic(&self, nodes: &[u8]) -> Traffic {
        Traffic::start(nodes.iter().map(|node| &self.cluster[*node]), &mut Random::from_env())
    }

    /// The leader of the session log, as `node` knows it.
    pub fn leader(&self, node: u8) -> Option<u8> {
        self.cluster.rafts(node)["sessions"]["leader"].as_u64().map(|id| id as u8)
    }

    /// Whether these nodes agree that one of them leads the session log.
    pub fn have_own_leader(&self, nodes: [u8; 2]) -> bool {
        let [first, second] = nodes.map(|node| self.leader(node));
        first == second && first.is_some_and(|leader| nodes.contains(&leader))
    }

    /// Each of the two nodes creates a user, accepts its login, and acknowledges a message that the other delivers.
    #[track_caller]
    pub fn assert_serving(&self, [first, second]: [u8; 2]) {
        for (near, far) in [(first, second), (second, first)] {
            let account = create_superuser(&self.cluster[near]);
            // The response does not wait for a node that the directory's leader cannot reach at that moment.
            eventually_within(PATIENCE, &format!("node {far} has the new user"), || {
                (self.cluster[far].rest.get(&format!("/api/v1/users/{}", account.username)).status == 200).then_some(())
            });
            let topic = format!("serving/{}", account.userid);
            let session = account.connect(Version::V5, &account.userid).persistent(600);
            let (mut subscriber, _) = self.cluster[far].connect_when_available(&session);
            subscriber.subscribe(&[&topic]);
            eventually_within(PATIENCE, &format!("node {near} acknowledges a message"), || {
                let (mut publisher, _) = self.cluster[near].connect_when_available(&account.connect(Version::V5, ""));
                (publisher.publish(&Publish::new(&topic, "served", 1)) == Outcome::Acked(0)).then_some(())
            });
            subscriber.expect(&topic, "served");
            subscriber.disconnect();
        }
    }

    /// Waits until all nodes are ready, vote, and report the same users and sessions.
    #[track_caller]
    pub fn assert_one_state(&mut self) {
        self.cluster.wait_ready();
        self.cluster.wait_session_voters(&[1, 2, 3]);
        let mut states = Vec::new();
        let agree = happens_within(PATIENCE, || {
            states = self.cluster.nodes().iter().map(state).collect();
            states.iter().all(|state| *state == states[0])
        });
        assert!(agree, "the nodes differ: {states:#?}");
    }

    /// The nodes that have found their replica to differ from the others.
    pub fn diverged(&self) -> Vec<u8> {
        let count = |node: u8| self.cluster[node].rest.metric("ciqadamq_sessions_divergences_total", &[]);
        self.cluster.ids().filter(|node| count(*node) > 0.0).collect()
    }

    /// The same as [`Self::assert_one_state`], and no node had to give up its replica for that.
    #[track_caller]
    pub fn assert_recovered(&mut self) {
        self.assert_one_state();
        assert_eq!(self.diverged(), [0; 0], "nodes have diverged");
    }
}

/// Whether a log has a line of this level, such as `WARN`, that contains `text`.
pub fn has_line(log: &str, level: &str, text: &str) -> bool {
    log.lines().any(|line| line.contains(level) && line.contains(text))
}

/// The API returns 503 during an election. Such a request may still take effect, so each attempt has a new name.
#[track_caller]
pub fn create_superuser(node: &Broker) -> Account {
    eventually_within(PATIENCE, &format!("the node at {} creates a user", node.rest.addr), || {
        let name = random_token();
        let password = random_token();
        let body = json!({"username": name, "userid": name, "password": password, "superuser": true});
        let response = node.rest.post("/api/v1/users", &body);
        assert!([201, 503].contains(&response.status), "{} {}", response.status, response.text());
        (response.status == 201).then(|| Account { username: name.clone(), userid: name, password })
    })
}

fn state(node: &Broker) -> [Value; 2] {
    ["users", "sessions"].map(|kind| {
        let response = node.rest.get(&format!("/api/v1/{kind}?limit=1000"));
        // An error differs between the nodes, so that it never counts as agreement.
        response.json().get(kind).cloned().unwrap_or_else(|| json!([node.rest.addr.to_string(), response.text()]))
    })
}
