#![allow(clippy::unwrap_used)]
use super::*;

use std::collections::HashMap;
use std::pin::pin;
use std::task::{Context, Waker};

use ciqadamq_core::{
    Applied, Command, DirectoryError, DirectoryStatus, ExecuteError, PasswordHash, Revision, User, UserId, UserPage,
    UserQuery, Username,
};
use rmqtt::codec::types::{Publish as Packet, QoS};
use rmqtt::types::{ClientId, From, Id, Publish};

/// A minimal directory whose users can be deleted.
#[derive(Default)]
struct Users(Mutex<HashMap<String, Arc<User>>>);

#[async_trait]
impl UserDirectory for Users {
    fn get(&self, username: &str) -> std::result::Result<Option<Arc<User>>, DirectoryError> {
        Ok(self.0.lock().get(username).cloned())
    }
    fn list(&self, _: &UserQuery) -> std::result::Result<UserPage, DirectoryError> {
        Ok(UserPage::default())
    }
    async fn execute(&self, _: Command) -> std::result::Result<Applied, ExecuteError> {
        Ok(Applied { revision: Revision(1) })
    }
    fn revision(&self) -> Revision {
        Revision(1)
    }
    fn observe(&self, _: Arc<dyn UserObserver>) {}
    fn status(&self) -> DirectoryStatus {
        DirectoryStatus::default()
    }
}

/// An in-memory store. The next `set` calls `during`, and the next `failures` calls of `set` fail.
#[derive(Default)]
struct Memory {
    messages: Mutex<HashMap<String, Retain>>,
    during: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    failures: Mutex<u32>,
}

/// The store that the keeper wraps.
struct Shelf(Arc<Memory>);

#[async_trait]
impl RetainStorage for Shelf {
    async fn set(&self, topic: &TopicName, retain: Retain, _: Option<Duration>) -> rmqtt::Result<()> {
        if let Some(during) = self.0.during.lock().take() {
            during();
        }
        let mut failures = self.0.failures.lock();
        if *failures > 0 {
            *failures -= 1;
            return Err(anyhow!("not now"));
        }
        if retain.publish.payload.is_empty() {
            self.0.messages.lock().remove(&**topic);
        } else {
            self.0.messages.lock().insert(topic.to_string(), retain);
        }
        Ok(())
    }
    async fn get(&self, topic: &TopicFilter) -> rmqtt::Result<Vec<(TopicName, Retain)>> {
        Ok(self.0.messages.lock().get(&**topic).map(|retain| (topic.clone(), retain.clone())).into_iter().collect())
    }
    async fn get_all_paginated(
        &self,
        _: usize,
        _: usize,
    ) -> rmqtt::Result<(Vec<(TopicName, Retain, Option<Duration>)>, bool)> {
        let messages = self.0.messages.lock();
        Ok((messages.iter().map(|(topic, retain)| (topic.as_str().into(), retain.clone(), None)).collect(), false))
    }
    fn enable(&self) -> bool {
        true
    }
    async fn count(&self) -> isize {
        self.0.messages.lock().len() as isize
    }
    async fn max(&self) -> isize {
        0
    }
    fn stats_merge_mode(&self) -> StatsMergeMode {
        StatsMergeMode::Sum
    }
}

struct Setting {
    users: Arc<Users>,
    principals: Arc<Principals>,
    memory: Arc<Memory>,
    keeper: Arc<Keeper>,
    store: Kept,
}

fn setting() -> Setting {
    let setting = setting_without_task();
    tokio::spawn(setting.keeper.clone().run(setting.store.inner.clone()));
    setting
}

/// The caller runs the keeper's background work.
fn setting_without_task() -> Setting {
    let (users, principals, memory) =
        (Arc::new(Users::default()), Arc::new(Principals::new()), Arc::new(Memory::default()));
    let keeper = Keeper::new(10, users.clone(), principals.clone(), &Registry::new()).unwrap();
    let inner: Inner = Arc::new(Box::new(Shelf(memory.clone())));
    let store = Kept { inner, keeper: keeper.clone() };
    Setting { users, principals, memory, keeper, store }
}

impl Setting {
    fn add(&self, name: &str, superuser: bool) {
        let user = User {
            username: Username::new(name).unwrap(),
            userid: UserId::new(name).unwrap(),
            password: PasswordHash(String::new()),
            superuser,
            admin: false,
            disabled: false,
            revision: Revision(1),
            valid_from: Revision(1),
        };
        let principal = Principal::new(name, user.userid.clone(), name, 1, Revision(1), superuser, false);
        self.principals.insert(Arc::new(principal));
        self.users.0.lock().insert(name.into(), Arc::new(user));
    }

    /// Returns a function that deletes the user and then notifies the observers, in the directory's order.
    fn deletion(&self, name: &str) -> impl FnOnce() + Send + use<> {
        let (users, principals, keeper) = (self.users.clone(), self.principals.clone(), self.keeper.clone());
        let username = Username::new(name).unwrap();
        move || {
            users.0.lock().remove(username.as_str());
            let change = UserChange { revision: Revision(2), username, after: None };
            principals.follow(&change);
            keeper.user_changed(&change);
        }
    }

    async fn retain(&self, topic: &str, by: &str) {
        let packet = Packet {
            dup: false,
            retain: true,
            qos: QoS::AtLeastOnce,
            topic: topic.into(),
            packet_id: None,
            payload: "here".into(),
            properties: None,
        };
        let id = Id::new(1, 1, None, None, ClientId::from(by), Some(by.into()));
        let retain = Retain { msg_id: None, from: From::from_custom(id), publish: Publish::from(packet) };
        self.store.set(&TopicName::from(topic), retain, None).await.unwrap();
    }

    async fn wait_until_there_are(&self, number: usize) {
        let is_so = async {
            while self.memory.messages.lock().len() != number {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), is_so).await.expect("another number of messages");
    }
}

#[tokio::test]
async fn a_message_retained_during_its_users_deletion_is_cleared() {
    let setting = setting();
    setting.add("ua", false);
    setting.add("root", true);
    *setting.memory.during.lock() = Some(Box::new(setting.deletion("ua")));
    setting.retain("t", "ua").await;
    setting.wait_until_there_are(0).await;
    // The deleted user's session can retain nothing more. A superuser's messages survive its deletion.
    setting.retain("t", "ua").await;
    *setting.memory.during.lock() = Some(Box::new(setting.deletion("root")));
    setting.retain("u", "root").await;
    setting.wait_until_there_are(1).await;
    assert!(setting.memory.messages.lock().contains_key("u"));
}

#[tokio::test]
async fn a_message_that_cannot_be_cleared_is_tried_again() {
    let setting = setting();
    setting.add("ua", false);
    setting.retain("t", "ua").await;
    *setting.memory.failures.lock() = 2;
    setting.deletion("ua")();
    setting.wait_until_there_are(0).await;
}

#[tokio::test]
async fn a_user_at_the_limit_does_not_delay_clearing() {
    let setting = setting_without_task();
    setting.add("ua", false);
    setting.add("ub", false);
    for n in 0..10 {
        setting.retain(&format!("u{n}"), "ub").await;
    }
    setting.retain("t", "ua").await;
    // The test does not yield from here on, so no timer fires and the pause after a recount never ends.
    let mut background = pin!(setting.keeper.clone().run(setting.store.inner.clone()));
    let mut context = Context::from_waker(Waker::noop());

    assert!(!setting.keeper.has_place("ub", "one more"));
    assert!(background.as_mut().poll(&mut context).is_pending());
    assert!(setting.keeper.work.lock().recount.is_empty(), "the first recount did not run");

    assert!(!setting.keeper.has_place("ub", "one more"));
    setting.deletion("ua")();
    assert!(background.as_mut().poll(&mut context).is_pending());
    assert_eq!(setting.memory.messages.lock().len(), 10, "the deleted user's message waits for the pause");
    assert!(setting.keeper.work.lock().recount.contains("ub"), "the second recount did not wait for the pause");
}

#[tokio::test]
async fn a_deletion_just_before_a_stop_is_completed_at_the_next_start() {
    let setting = setting();
    for (name, superuser) in [("ua", false), ("ub", false), ("root", true)] {
        setting.add(name, superuser);
        setting.retain(name, name).await;
    }
    // The process stops before the keeper is notified of these deletions.
    for gone in ["ua", "root"] {
        setting.users.0.lock().remove(gone);
    }
    let next = Keeper::new(10, setting.users.clone(), setting.principals.clone(), &Registry::new()).unwrap();
    let inner: Inner = Arc::new(Box::new(Shelf(setting.memory.clone())));
    next.read(&inner).await.unwrap();
    tokio::spawn(next.clone().run(inner));
    tokio::task::yield_now().await;
    assert_eq!(setting.memory.messages.lock().len(), 3, "the directory may not know all users yet");
    next.settle();
    setting.wait_until_there_are(2).await;
    assert!(!setting.memory.messages.lock().contains_key("ua"));
}

#[tokio::test]
async fn a_message_stays_owned_after_its_user_becomes_a_superuser() {
    let setting = setting();
    setting.add("app", false);
    setting.retain("as a user", "app").await;
    setting.add("app", true);
    setting.retain("as a superuser", "app").await;
    // Ownership survives a restart.
    for deleted in [false, true] {
        let next = Keeper::new(10, setting.users.clone(), setting.principals.clone(), &Registry::new()).unwrap();
        let inner: Inner = Arc::new(Box::new(Shelf(setting.memory.clone())));
        next.read(&inner).await.unwrap();
        next.settle();
        tokio::spawn(next.clone().run(inner));
        if !deleted {
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert_eq!(setting.memory.messages.lock().len(), 2);
            setting.users.0.lock().remove("app");
            let username = Username::new("app").unwrap();
            next.user_changed(&UserChange { revision: Revision(2), username, after: None });
        }
        setting.wait_until_there_are(1).await;
        assert!(setting.memory.messages.lock().contains_key("as a superuser"));
    }
}
