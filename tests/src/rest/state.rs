//! What a node reports about its users, groups, queues and session log.

use serde_json::Value;

use crate::{Rest, eventually};

impl Rest {
    /// One field of each item that `GET /api/v1/{subject}` lists.
    pub fn listed(&self, subject: &str, field: &str) -> Vec<String> {
        let items = self.get(&format!("/api/v1/{subject}")).json()[subject].take();
        items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap().to_owned()).collect()
    }

    /// A group's row in the listing, or null if there is none.
    #[track_caller]
    pub fn group(&self, name: &str) -> Value {
        let groups = self.get("/api/v1/groups").json()["groups"].take();
        groups.as_array().unwrap().iter().find(|group| group["name"] == name).cloned().unwrap_or_default()
    }

    /// What `GET /api/v1/queues/{name}` says about the use of a queue.
    #[track_caller]
    pub fn queue_details(&self, name: &str) -> Value {
        self.get(&format!("/api/v1/queues/{name}")).json()["details"].take()
    }

    /// All users as the node stores them, with their password hashes.
    pub fn stored_users(&self) -> Value {
        self.get("/internal/users-full").json()["users"].take()
    }

    /// Waits until the session log has applied this cluster version or a later one.
    #[track_caller]
    pub fn wait_for_cluster_version(&self, version: u8) {
        eventually(&format!("cluster version {version} is in force"), || {
            (self.metric("ciqadamq_sessions_cluster_version", &[]) >= version.into()).then_some(())
        });
    }

    /// Runs a step, and returns how often the session store has committed meanwhile.
    pub fn commits_during(&self, step: impl FnOnce()) -> usize {
        let commits = || self.metric("ciqadamq_session_store_commits_total", &[]) as usize;
        let before = commits();
        step();
        commits() - before
    }
}
