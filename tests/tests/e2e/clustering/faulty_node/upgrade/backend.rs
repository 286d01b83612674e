//! A backend that uses the features of cluster version 4 during an upgrade: exchanges, dead letters and events.
//!
//! A second backend has narrow rights, and its queue must be protected all the same.
//! From version 6 on, every second message has a list of users.

use std::net::SocketAddr;

use ciqadamq_tests::amqp::{self, Confirm, Exchange, Login, Queue};
use ciqadamq_tests::fixtures::account;
use ciqadamq_tests::rabbitmq::{PASSWORD, definitions, import};
use ciqadamq_tests::{Broker, Version, eventually, free_addresses};
use serde_json::{Value, json};

const NARROW: &str = "app";

pub struct Backend {
    /// The AMQP port of every node.
    port: u16,
    /// The calls of [`Self::work`] so far.
    rounds: usize,
    has_rooms: bool,
}

impl Backend {
    pub fn new(has_rooms: bool) -> Self {
        let [addr] = free_addresses();
        Self { port: addr.port(), rounds: 0, has_rooms }
    }

    /// Gives a node its AMQP listener at the next start.
    pub fn configure(&self, node: &mut Broker) {
        node.set("rabbitmq.amqp_addr", self.addr(node).to_string());
    }

    pub fn declare(&self, node: &Broker) {
        for userid in ["operator", "recipient"] {
            let user = account(userid);
            let body = json!({"username": user.username, "userid": userid, "password": user.password,
                "superuser": userid == "operator"});
            assert_eq!(node.rest.post("/api/v1/users", &body).status, 201);
        }
        node.leave_session(&account("recipient"), "recipient", &["chat/recipient/#"]);
        node.leave_session(&account("operator"), "pusher", &["$share/push/$events/offline/recipient"]);
        let mut client = self.connect(node);
        client.declare_bound(&Queue::durable("receipts"), &["$events.delivered.recipient"]);
        client.create_exchange(&Exchange::new("failed", "fanout")).unwrap();
        client.declare(&Queue::durable("dead")).unwrap();
        client.bind_to("failed", "dead", "").unwrap();
        client.declare_bound(&Queue::durable("work").with("x-dead-letter-exchange", "failed"), &["chat.recipient.*"]);
        client.close();

        let mut narrow = definitions([(NARROW, ".*", ".*")]);
        narrow["permissions"][0] =
            json!({"user": NARROW, "vhost": "/", "configure": "app.*", "write": ".*", "read": ".*"});
        import(node, &narrow, &["--unrestricted", NARROW]);
        let mut client = Login::new(NARROW, PASSWORD).connect(self.addr(node)).unwrap();
        client.declare_bound(&Queue::durable("app.inbox"), &["chat.recipient.*"]);
        client.close();
    }

    /// Publishes one message. It causes a push event, a receipt and a dead letter.
    pub fn work(&mut self, node: &Broker) {
        let number = self.rounds.to_string();
        self.rounds += 1;
        let mut client = self.connect(node);
        let mut message = amqp::Message::new(&format!("chat.recipient.{number}"), &number);
        if self.has_rooms && self.rounds.is_multiple_of(2) {
            message.key = format!("chat.{{userid}}.{number}");
            message.properties.headers = amqp::table([("x-userids", "operator,recipient".into())]);
        }
        assert_eq!(client.publish(&message), Ok(Confirm::Routed));
        let job = client.get("work", false).unwrap().unwrap();
        client.reject(job.tag, false);
        client.close();
        let mut device = node.resume_session(&account("recipient"), "recipient");
        device.expect(&format!("chat/recipient/{number}"), &number);
        device.disconnect();
        node.rest.wait_offline("recipient");
    }

    /// Checks that each round has left one push event, one receipt and one dead letter, in order.
    pub fn check(&self, node: &Broker) {
        let numbers: Vec<_> = (0..self.rounds).map(|number| number.to_string()).collect();
        let topics: Vec<_> = numbers.iter().map(|number| json!(format!("chat/recipient/{number}"))).collect();
        let mut client = self.connect(node);
        assert_eq!(client.drain("dead"), numbers);
        // The narrow backend does not declare its queue again.
        let mut narrow = Login::new(NARROW, PASSWORD).connect(self.addr(node)).unwrap();
        assert_eq!(node.rest.queue_details("app.inbox")["backend"], true);
        assert_eq!(narrow.drain("app.inbox"), numbers);
        let topic_of = |body: &String| serde_json::from_str::<Value>(body).unwrap()["topic"].clone();
        assert_eq!(Vec::from_iter(client.drain("receipts").iter().map(topic_of)), topics);

        let mut pusher = node.resume_session(&account("operator"), "pusher");
        node.client(&account("operator"), Version::V5, "").publish_ok("chat/recipient/end", "", 1);
        for topic in topics.into_iter().chain([json!("chat/recipient/end")]) {
            assert_eq!(pusher.message().event("offline")["topic"], topic);
        }
    }

    fn addr(&self, node: &Broker) -> SocketAddr {
        SocketAddr::new(node.tcp.ip(), self.port)
    }

    fn connect(&self, node: &Broker) -> amqp::Client {
        let login = Login::from(&account("operator"));
        eventually("the node accepts AMQP logins", || login.connect(self.addr(node)).ok())
    }
}
