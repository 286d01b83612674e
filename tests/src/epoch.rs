//! The epoch of a session, which changes when the session has lost messages.

use crate::{Broker, Client, Connect, Message, eventually};

/// The topic on which a session learns its epoch.
pub const EPOCH: &str = "$session/epoch";

impl Client {
    /// Subscribes to [`EPOCH`], and returns the session's epoch.
    #[track_caller]
    pub fn subscribe_to_epoch(&mut self) -> String {
        assert!(self.may_subscribe(EPOCH));
        self.message().epoch()
    }
}

impl Broker {
    /// Resumes a session until its epoch differs from `old`, and returns the new one. Acknowledges none of its
    /// messages.
    #[track_caller]
    pub fn wait_for_new_epoch(&self, login: &Connect, old: &str) -> String {
        eventually("the session has a new epoch", || {
            let (mut device, connack) = self.connect_when_available(login);
            assert!(connack.session_present);
            device.auto_ack = false;
            let told = std::iter::repeat_with(|| device.message()).find(|message| message.topic == EPOCH)?;
            device.disconnect();
            Some(told.epoch()).filter(|value| value != old)
        })
    }
}

impl Message {
    /// The payload of a message that must be an epoch.
    #[track_caller]
    pub fn epoch(&self) -> String {
        assert_eq!((&*self.topic, self.qos, self.retain), (EPOCH, 0, false));
        self.text()
    }
}
