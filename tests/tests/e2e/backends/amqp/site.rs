//! A broker, ours or RabbitMQ, whose users come from the management API.

use std::net::SocketAddr;

use ciqadamq_tests::amqp::{self, Closed, Login, Reply};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, free_addresses};
use serde_json::json;

use crate::migrations::rabbitmq::support::{ADMIN, Management, PASSWORD, import_admin, login};

pub struct Site {
    pub amqp: SocketAddr,
    pub mqtt: SocketAddr,
    pub api: Management,
}

impl Site {
    /// Starts our broker in the compatibility mode.
    pub fn start(options: BrokerOptions) -> (Broker, Self) {
        let [amqp, api] = free_addresses();
        let options = options
            .set("rabbitmq.compatible", true)
            .set("rabbitmq.amqp_addr", amqp.to_string())
            .set("rabbitmq.management_addr", api.to_string());
        let broker = Broker::start(options);
        import_admin(&broker);
        let site = Self { amqp, mqtt: broker.tcp, api: Management(api) };
        (broker, site)
    }

    /// An AMQP connection of a user who may do everything.
    #[track_caller]
    pub fn backend(&self) -> amqp::Client {
        self.log_in(ADMIN).unwrap()
    }

    #[track_caller]
    pub fn log_in(&self, name: &str) -> Reply<amqp::Client> {
        Login::new(name, PASSWORD).connect(self.amqp)
    }

    /// A clean MQTT 5 session of a user who may do everything.
    #[track_caller]
    pub fn device(&self, client_id: &str) -> Client {
        self.connect(&login(ADMIN, client_id))
    }

    /// Like [`Self::device`], with a persistent session.
    #[track_caller]
    pub fn persistent_device(&self, client_id: &str) -> Client {
        self.connect(&login(ADMIN, client_id).persistent(600))
    }

    #[track_caller]
    pub fn connect(&self, connect: &Connect) -> Client {
        Client::connect(connect, self.mqtt).accepted().0
    }

    /// Creates a user with these configure, write and read regexes, and with all topics.
    pub fn create_user(&self, name: &str, [configure, write, read]: [&str; 3]) {
        self.api.ok("PUT", &format!("users/{name}"), &json!({"password": PASSWORD, "tags": ""}));
        let regexes = json!({"configure": configure, "write": write, "read": read});
        self.api.ok("PUT", &format!("permissions/%2F/{name}"), &regexes);
        self.api.set_topics(name, ".*", ".*");
    }
}

/// The settings of configs/rabbitmq.toml that the shared cases depend on.
pub fn rabbitmq_defaults() -> BrokerOptions {
    BrokerOptions::new().set("rabbitmq.quorum_delivery_limit", 20)
}

/// Checks that a step has closed the channel with this code, and that the connection can open another.
#[track_caller]
pub fn closes_channel<T>(client: &mut amqp::Client, code: u16, step: impl FnOnce(&mut amqp::Client) -> Reply<T>) {
    assert_eq!(step(client).err(), Some(Closed::Channel(code)), "{}", client.close_text);
    client.open_channel().unwrap();
}
