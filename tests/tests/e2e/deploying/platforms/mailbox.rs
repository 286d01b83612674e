//! An offline device, whose queue shows which data a site runs on.

use ciqadamq_tests::{Account, Broker, Version};

const TOPIC: &str = "chat/mailbox/inbox";

pub struct Mailbox {
    owner: Account,
    sender: Account,
}

impl Mailbox {
    pub fn new(node: &Broker) -> Self {
        let mailbox = Self { owner: node.user("mailbox"), sender: node.superuser("sender") };
        let mut device = node.resume_session(&mailbox.owner, "mailbox");
        device.subscribe(&[TOPIC]);
        device.disconnect();
        node.rest.wait_offline("mailbox");
        mailbox
    }

    /// Returns when the broker has acknowledged the text.
    #[track_caller]
    pub fn send(&self, node: &Broker, text: &str) {
        let (mut sender, _) = node.connect_when_available(&self.sender.connect(Version::V5, "sender"));
        sender.publish_ok(TOPIC, text, 1);
        sender.disconnect();
    }

    /// Receives all queued texts.
    #[track_caller]
    pub fn take(&self, node: &Broker) -> Vec<String> {
        self.send(node, "end");
        let mut device = node.resume_session(&self.owner, "mailbox");
        let texts = std::iter::repeat_with(|| device.message().text()).take_while(|text| text != "end").collect();
        device.disconnect();
        node.rest.wait_offline("mailbox");
        texts
    }
}
