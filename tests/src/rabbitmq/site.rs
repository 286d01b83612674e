//! A broker, ours or RabbitMQ, whose users come from the management API.

use std::net::SocketAddr;

use serde_json::json;

use super::{ADMIN, Management, PASSWORD, import_admin, login};
use crate::amqp::{self, Login, Reply};
use crate::{Broker, BrokerOptions, Client, Connect, free_addresses};

/// The listeners of a broker that has the user [`ADMIN`].
pub struct Site {
    /// The address of the AMQP listener.
    pub amqp: SocketAddr,
    /// The address of the MQTT listener.
    pub mqtt: SocketAddr,
    /// The management API.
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

    /// Opens an AMQP connection as a user who has [`PASSWORD`].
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

    /// Opens an MQTT connection. A refusal fails the test.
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
