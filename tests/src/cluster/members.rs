//! Raft roles, and the operator's changes of membership.

use serde_json::{Value, json};

use super::{Cluster, FORMED};
use crate::damage;
use crate::wait::{eventually, eventually_within};

/// A node's role in the session log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Role {
    Leader,
    Follower,
}

impl Role {
    /// Both roles.
    pub const BOTH: [Self; 2] = [Self::Leader, Self::Follower];
}

impl Cluster {
    /// The raft groups as node `n` reports them, by name.
    #[track_caller]
    pub fn rafts(&self, n: u8) -> Value {
        let view = self[n].rest.get("/api/v1/cluster").json();
        view["nodes"].as_array().unwrap().iter().find(|node| node["id"] == n).unwrap()["rafts"].clone()
    }

    /// Returns all nodes, starting with one that has this role. All nodes must be running.
    ///
    /// A binary without a session log reports only a routing leader. That leader is used instead, so that tests can
    /// compare such a binary with the current one.
    #[track_caller]
    pub fn by_role<const N: usize>(&self, role: Role) -> [u8; N] {
        let seen_by = |n| {
            let rafts = self.rafts(n);
            rafts.get("sessions").unwrap_or(&rafts["routes"])["leader"].as_u64()
        };
        let leader = eventually("the nodes agree on a leader", || seen_by(1).filter(|id| seen_by(2) == Some(*id)));
        let mut nodes: Vec<_> = self.ids().collect();
        nodes.rotate_left(leader as usize - usize::from(role == Role::Leader));
        println!("node {} is a {role:?}", nodes[0]);
        nodes.try_into().unwrap()
    }

    /// Waits until each of these nodes reports exactly them as the voters of the session log.
    #[track_caller]
    pub fn wait_session_voters(&self, voters: &[u8]) {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        eventually_within(FORMED, &format!("the session log has the voters {voters:?}"), || {
            voters.iter().all(|n| self.rafts(*n)["sessions"]["voters"] == json!(voters)).then_some(())
        });
    }

    /// Waits until the leader's session log no longer has a text that an absent member has missed. Only then does that
    /// member need a snapshot, because the leader keeps much more of its log for one that has only just fallen silent.
    #[track_caller]
    pub fn wait_log_purged(&self, leader: u8, missed: &str) {
        let log = self[leader].dir().join("data/sessions/raft/log");
        eventually_within(FORMED, &format!("the leader has purged `{missed}` from its log"), || {
            damage::find(&log, missed).is_none().then_some(())
        });
    }

    /// Removes node `n` through the API of node `via`.
    #[track_caller]
    pub fn remove(&self, n: u8, via: u8) {
        self.change_members(via, "DELETE", &format!("/api/v1/cluster/members/{n}"), None);
    }

    /// Adds node `n` through the API of node `via`.
    #[track_caller]
    pub fn add(&self, n: u8, via: u8) {
        self[n].rest.wait_listening();
        let member = json!({"id": n, "url": format!("http://{}", self[n].rest.addr)});
        self.change_members(via, "POST", "/api/v1/cluster/members", Some(&member));
    }

    /// Kills node `n` and deletes a directory of it, such as `data`.
    #[track_caller]
    pub fn destroy(&mut self, n: u8, dir: &str) {
        self.kill(n);
        std::fs::remove_dir_all(self[n].dir().join(dir)).unwrap();
    }

    /// Starts a member that has lost its users, then removes and adds it, as the manual prescribes.
    #[track_caller]
    pub fn replace(&mut self, n: u8, via: u8) {
        self[n].spawn();
        self.wait_why(n, "this node was a member and has lost its data");
        self.remove(n, via);
        self.add(n, via);
    }

    /// Retries on 503, which the API returns during an election and while a new member catches up.
    #[track_caller]
    fn change_members(&self, via: u8, method: &str, path: &str, body: Option<&Value>) {
        let response = eventually_within(FORMED, &format!("{method} {path} is accepted"), || {
            Some(self[via].rest.call(method, path, body)).filter(|response| response.status != 503)
        });
        assert!(response.status < 300, "{method} {path}: {} {}", response.status, response.text());
    }
}
