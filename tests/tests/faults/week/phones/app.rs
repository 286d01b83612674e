//! The chat app on a phone. It sends one letter at a time until that is acknowledged, and checks what it receives.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use ciqadamq_tests::mqtt::{Packet, Publish, kind};
use ciqadamq_tests::{Account, Message, Version, slow_link};

use crate::actor::{Ended, Node, RETRY, Role};
use crate::link::{Link, property, unexpected};
use crate::violations::Kind;
use crate::week::ledger::{Cause, Ledger};
use crate::week::letters::{Backend, LIST, Letter, TRACE};
use crate::week::session;

/// 2 Mbit/s
const BYTES_PER_SEC: u32 = 250_000;

pub struct App {
    account: Account,
    client_id: String,
    version: Version,
    outbox: Receiver<Arc<Letter>>,
    /// The letter that has left the outbox, and has no acknowledgement yet.
    letter: Option<Arc<Letter>>,
    /// When it was sent, while its PUBACK is due.
    sent: Option<Instant>,
    next_attempt: Instant,
    ledger: Arc<Ledger>,
}

impl Role for App {
    type Connection = Link;

    fn connect(&mut self, node: &Node, password: &str) -> Result<Link, Ended> {
        self.sent = None;
        self.account.password = password.into();
        let connect = self.account.connect(self.version, &self.client_id);
        let filter = format!("chat/{}/#", self.account.userid);
        session::resume(slow_link::stream(node.mqtt, BYTES_PER_SEC), connect, &filter, &self.ledger)
    }

    fn work(&mut self, link: &mut Link) -> Result<(), Ended> {
        self.send_next(link);
        match link.poll() {
            Ok(Some(Packet::Publish(message))) => {
                self.check(&message);
                link.acknowledge(&message);
            }
            Ok(Some(Packet::Ack { kind: kind::PUBACK, code, .. })) => self.note_puback(code),
            Ok(Some(other)) => return Err(unexpected(&other)),
            Ok(None) => {}
            // MQTT 3 has no other way to refuse a message.
            Err(_) if !self.version.is_v5() && self.may_be_refused() => {
                self.next_attempt = Instant::now() + RETRY;
                return Err(Ended::Judged);
            }
            Err(ended) => return Err(ended),
        }
        Ok(())
    }

    fn leave(link: Link) {
        link.disconnect();
    }
}

impl App {
    pub fn new(
        account: &Account,
        client_id: &str,
        version: Version,
        outbox: Receiver<Arc<Letter>>,
        ledger: Arc<Ledger>,
    ) -> Self {
        Self {
            account: account.clone(),
            client_id: client_id.into(),
            version,
            outbox,
            letter: None,
            sent: None,
            next_attempt: Instant::now(),
            ledger,
        }
    }

    fn send_next(&mut self, link: &mut Link) {
        if self.sent.is_some() || Instant::now() < self.next_attempt {
            return;
        }
        self.letter = self.letter.take().or_else(|| self.outbox.try_recv().ok());
        let Some(letter) = &self.letter else { return };
        let mut message = Publish::new(format!("chatsync/{}", self.account.userid), letter.request(), 1);
        if let Some(list) = &letter.draft.own_list {
            message = message.with_user_property(LIST, list);
        }
        if letter.is_traced {
            message = message.with_user_property(TRACE, &letter.id.to_string());
        }
        self.sent = Some(Instant::now());
        link.send(&message);
    }

    fn note_puback(&mut self, code: u8) {
        if code < 0x80 {
            self.ledger.acknowledged(&self.letter.take().expect("a PUBACK follows a PUBLISH"));
        } else {
            self.next_attempt = Instant::now() + RETRY;
            if !self.may_be_refused() {
                self.ledger.violations.add(Kind::Refused, format!("{} got PUBACK {code:#04x}", self.client_id));
            }
        }
        self.sent = None;
    }

    fn may_be_refused(&self) -> bool {
        let causes = [Cause::FullQueue, Cause::Failover];
        self.sent.is_some_and(|sent| causes.iter().any(|cause| self.ledger.causes.has_held(cause, sent)))
    }

    fn check(&self, message: &Message) {
        let Self { client_id, account: Account { userid, .. }, ledger, .. } = self;
        let Some(payload) = Letter::payload_in(&message.payload) else { return };
        let Some(letter) = ledger.identify(client_id, &payload) else { return };
        let Letter { id, draft, is_traced, .. } = &*letter;
        if !draft.to.userids().contains(userid) || message.topic != draft.to.topic_of(userid) {
            let is_listed = draft.own_list.as_ref().is_some_and(|list| list.contains(userid));
            let hint = if is_listed { format!(", because its sender set {LIST}") } else { String::new() };
            let text = format!("letter {id} via {:?} reached an outsider on {}{hint}", draft.via, message.topic);
            return ledger.violations.add(Kind::Misdelivered, text);
        }
        // Kafka's records have no User Properties, and an external backend need not forward them.
        let needs_trace = *is_traced && self.version.is_v5() && matches!(draft.via, Backend::Mqtt | Backend::Amqp);
        let lacks_trace = needs_trace && property(message, TRACE) != Some(id.to_string().as_bytes());
        if lacks_trace || property(message, LIST).is_some() {
            ledger.violations.add(Kind::Altered, format!("{client_id} got letter {id} with {:?}", message.properties));
        }
        ledger.received(client_id, &letter);
    }
}
