//! The steps of an AMQP client, and the arguments of its queues.

use QueueArgument::Text;
use ciqadamq_core::{
    Address, Binding, DeathReason, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, Headers,
    QueueArgument, QueueDeclaration, QueueError, QueueRequest, QueueSettings, Routing, Settlement,
};
use ciqadamq_session_state::*;

use super::Rig;
use super::chat::{rig, worker};
use crate::values::*;

const CLIENT: &str = "amqp";
pub const REJECTING: (&str, QueueArgument<'_>) = ("x-overflow", Text("reject-publish"));

pub fn binding(source: &str, key: &str) -> Binding {
    Binding { source: ExchangeName::new(source), key: key.into(), arguments: Headers::new() }
}

pub fn dead_letter_to(exchange: &str) -> (&'static str, QueueArgument<'_>) {
    ("x-dead-letter-exchange", QueueArgument::Text(exchange))
}

/// The rig of these tests.
pub fn roomy() -> Rig {
    rig(Overflow::Refuse, Limits { store_messages: 0, store_bytes: 0, ..LIMITS })
}

pub fn ttl(millis: i64) -> (&'static str, QueueArgument<'static>) {
    ("x-message-ttl", QueueArgument::Number(millis))
}

pub fn routing_key(name: &str) -> (&'static str, QueueArgument<'_>) {
    ("x-dead-letter-routing-key", QueueArgument::Text(name))
}

pub fn expires(millis: i64) -> (&'static str, QueueArgument<'static>) {
    ("x-expires", QueueArgument::Number(millis))
}

/// The arguments of a queue that gives up each message at once, and one more.
pub fn careful<'a>(exchange: &'a str, more: (&'a str, QueueArgument<'a>)) -> [(&'a str, QueueArgument<'a>); 6] {
    let strategy = ("x-dead-letter-strategy", Text("at-least-once"));
    [("x-queue-type", Text("quorum")), REJECTING, strategy, ttl(0), dead_letter_to(exchange), more]
}

pub fn held(rig: &Rig) -> u64 {
    rig.state().queue("source").unwrap().held
}

impl Rig {
    /// The connection of a superuser.
    pub fn amqp(&mut self) -> ConnectionId {
        if !self.connections.contains_key(CLIENT) {
            self.connect(Attach { expiry_secs: 0, ..worker(CLIENT) }, 1);
        }
        self.connections[CLIENT]
    }

    pub fn change_exchange(&mut self, name: &str, request: ExchangeRequest) -> Result<(), QueueError> {
        let name = ExchangeName::new(name);
        let command = ExchangeCommand { session: None, name: name.clone(), request: request.clone() };
        let outcome = self.operate(Operation::Exchange(Box::new(command)));
        exchange_result(&name, &request, self.state().exchange(&name).as_ref(), outcome)
    }

    pub fn exchange(&mut self, name: &str, kind: ExchangeKind) {
        self.change_exchange(name, ExchangeRequest::Declare(ExchangeSettings::new(kind))).unwrap();
    }

    pub fn link(&mut self, source: &str, destination: &str, key: &str) {
        self.change_exchange(destination, ExchangeRequest::Bind(binding(source, key))).unwrap();
    }

    pub fn ask(&mut self, queue: &str, request: QueueRequest) -> Result<u64, QueueError> {
        let id = self.amqp();
        self.ask_as(id, queue, request)
    }

    pub fn ask_as(&mut self, id: ConnectionId, queue: &str, request: QueueRequest) -> Result<u64, QueueError> {
        self.node.request_queue(id, queue, request.clone()).unwrap();
        let outcome = self.reply();
        queue_result(&request, self.state().queue(queue).map(|queue| queue.settings).as_ref(), outcome)
    }

    /// Declares a queue with these arguments, and binds it to each exchange with its key.
    pub fn queue(&mut self, name: &str, arguments: &[(&str, QueueArgument<'_>)], bindings: &[(&str, &str)]) {
        let declaration = QueueDeclaration::from_arguments(arguments.iter().copied()).unwrap();
        self.ask(name, declaration.into_request()).unwrap();
        for (source, key) in bindings {
            self.ask(name, QueueRequest::bind(binding(source, key))).unwrap();
        }
    }

    /// A message that is rejected in `work` waits in `retry` for a second, and then returns.
    pub fn retry_loop(&mut self) {
        self.exchange("failed", ExchangeKind::Fanout);
        self.queue("work", &[dead_letter_to("failed")], &[]);
        let arguments = [dead_letter_to(""), ("x-message-ttl", QueueArgument::Number(1000))];
        let key = ("x-dead-letter-routing-key", QueueArgument::Text("work"));
        self.queue("retry", &[arguments[0], arguments[1], key], &[("failed", "")]);
    }

    /// Returns the number of its recipients.
    pub fn send(&mut self, exchange: &str, key: &str, text: &str) -> Result<usize, Refusal> {
        let address = Address::new(ExchangeName::new(exchange), key);
        self.send_routed(Routing { address, may_enter_mqtt: true, body_bytes: text.len() as u32 }, text)
    }

    pub fn send_routed(&mut self, routing: Routing, text: &str) -> Result<usize, Refusal> {
        let id = self.amqp();
        let message = sized("unused", text, 100 + routing.body_bytes);
        self.node.publish(self.version, id, from_amqp(message, routing, None, 0)).unwrap();
        self.reply().map(|reply| if let Reply::Published(count) = reply { count } else { panic!("{reply:?}") })
    }

    /// The next message of a queue, and its position.
    pub fn get(&mut self, queue: &str) -> Option<(u64, Delivery)> {
        self.ask(queue, QueueRequest::Get).unwrap();
        let id = self.amqp();
        self.node.poll_assigned(&self.store.state, id).map(|(position, _, delivery)| (position, delivery))
    }

    pub fn end_assignment(&mut self, position: u64, settlement: Settlement) {
        let id = self.amqp();
        self.node.settle(id, &[position], settlement);
        self.settle();
    }

    pub fn reject_next(&mut self, queue: &str) {
        let Some((position, _)) = self.get(queue) else { return };
        let id = self.amqp();
        self.node.give_up(&self.store.state, id, &[position], DeathReason::Rejected);
        self.settle();
    }

    /// Removes all messages of a queue, and returns their contents.
    pub fn drain(&mut self, queue: &str) -> Vec<String> {
        let mut texts = Vec::new();
        while let Some((position, delivery)) = self.get(queue) {
            texts.push(self.store.text(&delivery));
            self.end_assignment(position, Settlement::Remove);
        }
        texts
    }

    pub fn ready(&self, queue: &str) -> u64 {
        self.state().queue(queue).unwrap().ready
    }
}

impl Rig {
    pub fn durable_queue(&mut self, name: &str, key: &str) {
        let settings = QueueSettings { is_durable: true, ..QueueSettings::default() };
        for request in [QueueRequest::Declare(settings), QueueRequest::Bind(key.into())] {
            let command = QueueCommand { session: None, name: name.into(), request };
            self.operate(Operation::Queue(Box::new(command))).unwrap();
        }
    }

    pub fn ask_as_user(&mut self, user: &str, queue: &str, request: QueueRequest) -> Result<u64, QueueError> {
        let id = self.user(user);
        self.ask_as(id, queue, request)
    }

    /// A user declares a queue that outlives its connection, and binds it to each exchange with its key.
    pub fn users_queue(
        &mut self,
        user: &str,
        name: &str,
        arguments: &[(&str, QueueArgument<'_>)],
        bindings: &[(&str, &str)],
    ) {
        let declaration = QueueDeclaration::from_arguments(arguments.iter().copied()).unwrap();
        self.ask_as_user(user, name, declaration.into_request()).unwrap();
        for (source, key) in bindings {
            self.ask_as_user(user, name, QueueRequest::bind(binding(source, key))).unwrap();
        }
    }

    pub fn change_users_exchange(
        &mut self,
        user: &str,
        name: &str,
        request: ExchangeRequest,
    ) -> Result<Reply, Refusal> {
        let id = self.user(user);
        self.node.request_exchange(id, ExchangeName::new(name), request).unwrap();
        self.reply()
    }

    pub fn users_exchange(&mut self, user: &str, name: &str, kind: ExchangeKind) {
        self.change_users_exchange(user, name, ExchangeRequest::Declare(ExchangeSettings::new(kind))).unwrap();
    }
}
