//! Who the clients are: users with devices, and the backend that publishes to them.

use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use serde_json::json;

use crate::api::Api;
use crate::mqtt::Login;

/// Requests under way at once: the broker writes users in groups.
const PARALLEL: usize = 32;

/// The users of a run.
pub struct Users {
    devices_per_user: usize,
    // part of every user name, user id and client id
    namespace: String,
    // empty where the broker lets everybody in
    logins: Vec<Login>,
    backend: Option<Login>,
}

impl Users {
    /// For a broker without logins.
    pub fn anonymous(devices_per_user: usize) -> Self {
        Self { devices_per_user, namespace: String::new(), logins: Vec::new(), backend: None }
    }

    /// Adds a random part to all names, so that they collide with no other client, user or topic on a shared broker.
    pub fn with_unique_names(self) -> Self {
        Self { namespace: format!("{}-", &random()[..8]), ..self }
    }

    /// Makes the publisher and `count` users log in with one existing account.
    pub fn with_account(self, login: &Login, count: usize) -> Self {
        Self { logins: vec![login.clone(); count], backend: Some(login.clone()), ..self }
    }

    /// Creates `count` users and a superuser for the publisher. They share a random password that is never stored.
    /// On failure, deletes the users it has created.
    pub async fn create(mut self, api: &Api, count: usize) -> anyhow::Result<Self> {
        let password = random();
        let login = |name: &str| Login { username: self.name(name), password: password.clone() };
        let backend = login("backend");
        self.logins = (0..count).map(|n| login(&format!("user-{n}"))).collect();
        // This request goes first and alone, so that a wrong token does not trigger the API's throttling.
        let userid = format!("{}backend", self.namespace);
        api.create_user(
            json!({"username": backend.username, "userid": userid, "password": password, "superuser": true}),
        )
        .await?;
        self.backend = Some(backend);
        let create = |n: usize| {
            api.create_user(
                json!({"username": self.logins[n].username, "userid": self.userid(n), "password": password}),
            )
        };
        for first in (0..count).step_by(PARALLEL) {
            // The whole batch completes even after an error; a cancelled request could create its user after the cleanup.
            let results = future::join_all((first..count).take(PARALLEL).map(create)).await;
            if let Some(error) = results.into_iter().find_map(Result::err) {
                self.delete(api).await.unwrap_or_else(|error| self.warn_of_leftovers(&error));
                return Err(error);
            }
        }
        Ok(self)
    }

    /// Deletes the users that [`Self::create`] made, the superuser first.
    pub async fn delete(&self, api: &Api) -> anyhow::Result<()> {
        let logins = stream::iter(self.backend.iter().chain(&self.logins));
        logins.map(|login| api.delete_user(&login.username)).buffered(PARALLEL).try_collect().await
    }

    /// Tells the operator what a failed cleanup may have left on the broker.
    pub fn warn_of_leftovers(&self, error: &anyhow::Error) {
        eprintln!("warning: users or sessions named `{}` may remain on the broker: {error:#}", self.name("*"));
    }

    /// A user name or client id of this measurement.
    pub fn name(&self, suffix: impl std::fmt::Display) -> String {
        format!("perf-{}{suffix}", self.namespace)
    }

    /// The user that a client belongs to.
    pub fn of_device(&self, client: usize) -> usize {
        client / self.devices_per_user
    }

    /// How many users have a device when there are so many clients.
    pub fn with_devices(&self, clients: usize) -> usize {
        clients.div_ceil(self.devices_per_user)
    }

    /// What a user logs in with.
    pub fn login(&self, user: usize) -> Option<&Login> {
        self.logins.get(user)
    }

    /// What the publisher logs in with.
    pub fn backend(&self) -> Option<&Login> {
        self.backend.as_ref()
    }

    /// The topic of a user's devices.
    pub fn topic(&self, user: usize) -> String {
        format!("chat/{}/m/all", self.userid(user))
    }

    fn userid(&self, user: usize) -> String {
        format!("{}u{user}", self.namespace)
    }
}

/// 32 hexadecimal digits that nobody guesses.
pub fn random() -> String {
    use std::hash::{BuildHasher as _, RandomState};
    // Each `RandomState` has keys of its own.
    format!("{:016x}{:016x}", RandomState::new().hash_one(1), RandomState::new().hash_one(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_go_round_the_users_in_order() {
        let users = Users::anonymous(2);
        assert_eq!((0..5).map(|n| users.of_device(n)).collect::<Vec<_>>(), [0, 0, 1, 1, 2]);
        assert_eq!(users.with_devices(5), 3);
        assert_eq!(users.topic(7), "chat/u7/m/all");
        assert!(users.login(3).is_none() && users.backend().is_none());
    }

    #[test]
    fn measurements_on_a_shared_broker_use_different_topics_and_client_ids() {
        let [first, second] = [(); 2].map(|()| Users::anonymous(1).with_unique_names());
        assert_ne!(first.topic(0), second.topic(0));
        assert_ne!(first.name(0), second.name(0));
        assert!(first.name(999_999).len() <= 23, "a broker may refuse longer client ids");
    }
}
