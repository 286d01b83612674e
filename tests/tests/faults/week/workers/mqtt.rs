//! A member of the backend's declared group.

use std::sync::Arc;

use ciqadamq_tests::mqtt::{self, Publish, Stream, Value, id};
use ciqadamq_tests::{Connect, Message, Version};

use super::{Forwarded, handle};
use crate::actor::{Ended, Node, Role};
use crate::link::Link;
use crate::week::ledger::Ledger;
use crate::week::letters::{Backend, LIST, Letter};
use crate::week::session;

/// The group's name and filter, as the list of problems has them.
pub const GROUP: &str = "routers/chatsync/+";
const RECEIVE_MAXIMUM: u16 = 10;

pub struct Worker {
    pub username: String,
    pub client_id: &'static str,
    pub is_persistent: bool,
    pub ledger: Arc<Ledger>,
}

impl Role for Worker {
    type Connection = Link;

    fn connect(&mut self, node: &Node, password: &str) -> Result<Link, Ended> {
        let connect = Connect::new(Version::V5, mqtt::Link::Tcp, self.client_id).login(&self.username, password);
        let stream = Stream::open(&connect.link, node.mqtt);
        let connect = connect.receive_maximum(RECEIVE_MAXIMUM);
        let filter = format!("$share/{GROUP}");
        if self.is_persistent {
            session::resume(stream, connect, &filter, &self.ledger)
        } else {
            Link::start_clean(stream, &connect, &filter)
        }
    }

    fn work(&mut self, link: &mut Link) -> Result<(), Ended> {
        let Some(message) = link.message()? else { return Ok(()) };
        handle(Backend::Mqtt, &message.payload, &self.ledger, |letter| forward(link, &message, letter))?;
        link.acknowledge(&message);
        Ok(())
    }

    fn leave(link: Link) {
        link.disconnect();
    }
}

fn forward(link: &mut Link, received: &Message, letter: &Letter) -> Result<Forwarded, Ended> {
    let mut message = Publish::new(letter.draft.to.topic(), &received.payload, 1);
    message.properties = received.properties.clone();
    if let Some(list) = letter.draft.to.list() {
        message = message.with_user_property(LIST, &list);
    }
    let (code, properties) = link.publish(&message)?;
    if code < 0x80 {
        return Ok(Forwarded::Taken);
    }
    let reason = match properties.get(id::REASON_STRING) {
        Some(Value::Bytes(text)) => String::from_utf8_lossy(text),
        _ => "".into(),
    };
    Ok(Forwarded::Refused(format!("PUBACK {code:#04x} {reason}")))
}
