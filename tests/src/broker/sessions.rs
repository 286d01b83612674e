//! MQTT 5 sessions and stored messages, as many tests need them.

use std::time::Duration;

use crate::{Account, Broker, Client, Version};

impl Broker {
    /// Connects with a clean session and no Keep Alive, as soon as the node is available.
    #[track_caller]
    pub fn clean_client(&self, account: &Account, client_id: &str) -> Client {
        self.connect_when_available(&account.connect(Version::V5, client_id).keep_alive(0)).0
    }

    /// Like [`Self::clean_client`], with a new or resumed session that lasts for an hour.
    #[track_caller]
    pub fn resume_session(&self, user: &Account, client_id: &str) -> Client {
        self.connect_when_available(&user.connect(Version::V5, client_id).persistent(3600).keep_alive(0)).0
    }

    /// Leaves an offline persistent session with these filters.
    #[track_caller]
    pub fn leave_session(&self, user: &Account, client_id: &str, filters: &[&str]) {
        let mut client = self.resume_session(user, client_id);
        client.subscribe(filters);
        client.disconnect();
        self.rest.wait_offline(client_id);
    }

    /// Stores this many messages. One queue cannot fill the store, so each waits for a device of its own.
    #[track_caller]
    pub fn fill_store(&self, publisher: &mut Client, count: usize) {
        let user = self.user("filler");
        for number in 0..count {
            let topic = format!("chat/filler/{number}");
            self.leave_session(&user, &format!("filler{number}"), &[&topic]);
            publisher.publish_ok(&topic, "filling", 1);
        }
    }

    /// The topics and payloads that a new subscriber of `#` gets as Retained Messages, sorted. The subscriber reads
    /// until a pause, because nothing marks the last of them and a live message may overtake them.
    pub fn retained_messages(&self, root: &Account) -> Vec<(String, String)> {
        let mut late = self.client(root, Version::V5, "late");
        late.subscribe(&["#"]);
        let messages = std::iter::from_fn(|| late.message_within(Duration::from_millis(500)).ok());
        // Ignore live messages that were meant for an earlier client with this id.
        let mut got: Vec<_> = messages.filter(|m| m.retain).map(|m| (m.topic.clone(), m.text())).collect();
        late.disconnect();
        got.sort();
        got
    }
}
