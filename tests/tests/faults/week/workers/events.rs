//! The worker that reads the dropped events. A real one would tell the device to reload its history.

use std::sync::Arc;

use ciqadamq_tests::mqtt::{self, Stream};
use ciqadamq_tests::{Connect, Version};
use serde_json::Value;

use crate::actor::{Ended, Node, Role};
use crate::link::Link;
use crate::week::ledger::Ledger;
use crate::week::session;

pub const CLIENT_ID: &str = "notices-1";
pub const EVENTS_GROUP: &str = "notices/$events/dropped/+";

pub struct Worker {
    pub username: String,
    pub ledger: Arc<Ledger>,
}

impl Role for Worker {
    type Connection = Link;

    fn connect(&mut self, node: &Node, password: &str) -> Result<Link, Ended> {
        let connect = Connect::new(Version::V5, mqtt::Link::Tcp, CLIENT_ID).login(&self.username, password);
        let stream = Stream::open(&connect.link, node.mqtt);
        session::resume(stream, connect, &format!("$share/{EVENTS_GROUP}"), &self.ledger)
    }

    fn work(&mut self, link: &mut Link) -> Result<(), Ended> {
        let Some(message) = link.message()? else { return Ok(()) };
        let event = serde_json::from_slice::<Value>(&message.payload).unwrap();
        self.ledger.dropped_event(event["clientid"].as_str().unwrap(), event["reason"].as_str().unwrap());
        link.acknowledge(&message);
        Ok(())
    }

    fn leave(link: Link) {
        link.disconnect();
    }
}
