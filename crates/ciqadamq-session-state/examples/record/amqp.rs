//! Random steps of AMQP clients.

use std::collections::BTreeMap;

use ciqadamq_core::{
    Address, Binding, ConsumerRank, DeadLettering, DeathReason, ExchangeKind, ExchangeName, ExchangeRequest,
    ExchangeSettings, HeaderValue, Headers, QueueDeclaration, QueueOptions, QueueRequest, QueueSettings, Routing,
};
use ciqadamq_session_state::{
    ExchangeCommand, KeyedMessage, Message, Operation, QueueCommand, Retain, RoutedMessage, Session, ShareId,
    TopologyChange,
};
use rand::Rng as _;

use crate::history::{History, from_fields};

const CLIENTS: [&str; 4] = ["r1", "r2", "a1", "b1"];
const QUEUES: [&str; 4] = ["p", "q", "s", "t"];
const EXCHANGES: [&str; 7] = ["", "", "amq.topic", "amq.topic", "amq.fanout", "e", "k"];
pub const DEAD_LETTER_EXCHANGES: [&str; 6] = ["", "", "amq.fanout", "amq.topic", "e", "k"];
pub const ROUTING_KEYS: [&str; 9] = ["p", "p", "q", "s", "t", "in", "u.a", "f.1", ""];
const BINDING_KEYS: [&str; 8] = ["p", "in", "in", "u.*", "f.#", "#", "*", "$events.#"];
const KINDS: [ExchangeKind; 4] =
    [ExchangeKind::Direct, ExchangeKind::Fanout, ExchangeKind::Topic, ExchangeKind::Headers];

impl History {
    pub fn use_amqp(&mut self) {
        let client_id = self.pick(&CLIENTS);
        let session = self.state.session(client_id).filter(|session| session.connection().is_some());
        let Some(session) = session.cloned() else { return self.connect(client_id) };
        match self.rng.random_range(0..100) {
            0..33 => self.change_queue(&session),
            33..41 => self.change_exchange(&session),
            41..44 if self.version >= 5 => self.change_policy(),
            41..62 => self.settle(&session),
            _ => self.send(&session),
        }
    }

    fn change_queue(&mut self, session: &Session) {
        let name = self.pick(&QUEUES);
        let request = match (self.state.queue(name), self.rng.random_range(0..100)) {
            (None, _) | (_, 0..4) => self.declaration().into_request(),
            (Some(queue), 4..14) => {
                let mut declaration = queue.declaration();
                declaration.settings.is_durable ^= self.rng.random_bool(0.3);
                declaration.settings.is_exclusive ^= self.rng.random_bool(0.3);
                if self.version >= 5 && self.rng.random_bool(0.3) {
                    declaration.options = self.options();
                }
                declaration.into_request()
            }
            (_, 14..40) => QueueRequest::bind(self.binding()),
            (_, 40..46) => QueueRequest::unbind(self.binding()),
            (_, 46..54) => QueueRequest::Inspect,
            (_, 54..56) => QueueRequest::Purge,
            (_, 56..60) => QueueRequest::Delete { if_unused: self.rng.random(), if_empty: self.rng.random() },
            (_, 60..78) => QueueRequest::Consume { is_exclusive: self.rng.random_bool(0.1) },
            (_, 78..84) => QueueRequest::Cancel,
            _ => QueueRequest::Get,
        };
        let session = self.rng.random_bool(0.9).then(|| session.handle());
        let command = Box::new(QueueCommand { session, name: name.into(), request });
        if self.chooses_version_6() {
            return self.manage(TopologyChange::Queue(*command), session.is_some());
        }
        if session.is_none() && self.version >= 5 && self.rng.random() {
            let user = self.pick(&["a", "r"]);
            return self.operate(Operation::QueueFor(command, user.into()));
        }
        self.operate(Operation::Queue(command));
    }

    fn declaration(&mut self) -> QueueDeclaration {
        let mut settings = QueueSettings {
            is_durable: self.rng.random(),
            is_quorum: self.rng.random_bool(0.3),
            is_exclusive: self.rng.random_bool(0.2),
            is_auto_delete: self.rng.random_bool(0.2),
            message_ttl_millis: self.maybe(0.4, &[0, 500, 3000]),
            messages_max: self.maybe(0.3, &[0, 2, 6]),
            bytes_max: self.maybe(0.15, &[300, 2000]),
            rejects_publish: self.rng.random_bool(0.2),
            expires_millis: self.maybe(0.3, &[2000, 10_000]),
            delivery_limit: self.maybe(0.3, &[0, 1]),
        };
        let dead_lettering = DeadLettering {
            exchange: ExchangeName::new(self.pick(&DEAD_LETTER_EXCHANGES)),
            key: self.maybe(0.6, &ROUTING_KEYS).map(Into::into),
        };
        let dead_lettering = (self.version >= 4 && self.rng.random_bool(0.6)).then_some(dead_lettering);
        let options = if self.version >= 5 { self.options() } else { QueueOptions::default() };
        if options.is_at_least_once == Some(true) && self.rng.random_bool(0.8) {
            // The strategy has an effect only in such a queue.
            settings.is_quorum = true;
            settings.rejects_publish = true;
        }
        QueueDeclaration::new(settings, dead_lettering).with_options(options)
    }

    fn options(&mut self) -> QueueOptions {
        QueueOptions {
            priority_max: self.pick(&[0, 0, 2, 9]),
            is_at_least_once: self.maybe(0.4, &[true, true, true, false]),
            consumer_timeout_millis: self.maybe(0.1, &[1000]),
            has_no_delivery_limit: self.rng.random_bool(0.1),
            drops_head: self.rng.random_bool(0.1),
        }
    }

    pub fn address(&mut self) -> Address {
        Address { exchange: self.exchange(), key: self.pick(&ROUTING_KEYS).into(), headers: self.headers() }
    }

    fn binding(&mut self) -> Binding {
        let key = self.pick(&BINDING_KEYS);
        if self.version < 4 {
            return Binding::to_mqtt(key);
        }
        Binding { source: self.exchange(), key: key.into(), arguments: self.headers() }
    }

    fn exchange(&mut self) -> ExchangeName {
        ExchangeName::new(self.pick(&EXCHANGES))
    }

    fn headers(&mut self) -> Headers {
        let value = self.maybe(0.15, &[1, 2]);
        value.map(|value| ("h".into(), HeaderValue::new(&value.into()))).into_iter().collect()
    }

    fn change_exchange(&mut self, session: &Session) {
        let name = self.exchange();
        let request = match (self.state.exchange(&name), self.rng.random_range(0..10)) {
            (None, _) | (_, 0) => {
                let mut settings = ExchangeSettings::new(self.pick(&KINDS));
                settings.is_auto_delete = self.rng.random_bool(0.3);
                settings.alternate = self.rng.random_bool(0.3).then(|| self.exchange());
                ExchangeRequest::Declare(settings)
            }
            (Some(settings), 9) => ExchangeRequest::Declare(settings),
            (_, 1) => ExchangeRequest::Delete { if_unused: self.rng.random() },
            (_, 2..5) => ExchangeRequest::Unbind(self.binding()),
            _ => ExchangeRequest::Bind(self.binding()),
        };
        let session = self.rng.random_bool(0.9).then(|| session.handle());
        let command = ExchangeCommand { session, name, request };
        if self.chooses_version_6() {
            return self.manage(TopologyChange::Exchange(command), session.is_some());
        }
        self.operate(Operation::Exchange(Box::new(command)));
    }

    fn send(&mut self, session: &Session) {
        let message = Message { retain: Retain::No, ..self.live_message(&session.client_id) };
        let reaches_sessions = self.rng.random_bool(0.3);
        let expiry_millis = self.maybe(0.2, &[0, 700]);
        if self.version < 4 || self.rng.random_bool(0.15) {
            let key = self.pick(&ROUTING_KEYS);
            let is_direct = self.rng.random();
            let keyed = KeyedMessage { message, reaches_sessions, key: key.into(), is_direct, expiry_millis };
            return self.operate(Operation::PublishKeyed(session.handle(), Box::new(keyed)));
        }
        let routing = Routing {
            address: self.address(),
            may_enter_mqtt: self.rng.random_bool(0.8),
            body_bytes: message.size.get() / 2,
        };
        let routed = Box::new(RoutedMessage { message, reaches_sessions, routing, expiry_millis });
        if reaches_sessions && self.chooses_version_6() {
            return self.publish_from_amqp(session.handle(), *routed);
        }
        match self.maybe(0.5, &[1, 2, 5, 200]).filter(|_| self.version >= 5) {
            Some(priority) => self.operate(Operation::PublishWithPriority(session.handle(), routed, priority)),
            None => self.operate(Operation::PublishRouted(session.handle(), routed)),
        }
    }

    /// Settles some messages, and gives credit to the queues.
    fn settle(&mut self, session: &Session) {
        let mut removed = Vec::new();
        let mut returned = Vec::new();
        let mut rejected = Vec::new();
        for position in self.some_positions(session) {
            match self.rng.random_range(0..3) {
                0 => returned.push((position, self.rng.random_bool(0.8))),
                1 if self.version >= 4 => {
                    let reason = self.pick(&[DeathReason::Rejected, DeathReason::Rejected, DeathReason::Expired]);
                    rejected.push((position, reason));
                }
                _ => removed.push(position),
            }
        }
        let queues: Vec<_> = self.state.queues_after("").map(|queue| ShareId(queue.id)).collect();
        let limits: BTreeMap<_, _> = queues.iter().map(|id| (*id, self.pick(&[0_u64, 3, 10, 100]))).collect();
        let basic = (removed, returned, limits);
        if self.version < 4 {
            return self.operate(Operation::Flow(session.handle(), from_fields(basic)));
        }
        let rank = ConsumerRank { priority: self.pick(&[0, 0, 5]), consumers: self.pick(&[1, 2]) };
        let ranks: BTreeMap<_, _> = self.pick_any(queues).map(|id| (id, rank)).into_iter().collect();
        self.operate(Operation::QueueFlow(session.handle(), from_fields((basic, rejected, ranks))));
    }
}
