//! ciqadamq-auth-http with a mock service.

mod amqp;
mod chains;
mod crowds;
mod failures;
mod logins;
mod on_rabbitmq;
mod requests;
mod responses;
mod sessions;
mod topics;

use std::net::SocketAddr;

use ciqadamq_tests::amqp::{Client as AmqpClient, Login, Reply};
use ciqadamq_tests::auth_http::{PASSWORD, Service};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Version, free_addresses};

/// A broker that asks a service, and has an AMQP listener.
struct Site {
    broker: Broker,
    service: Service,
    amqp: SocketAddr,
}

impl Site {
    fn start(options: BrokerOptions) -> Self {
        let service = Service::start();
        let [amqp] = free_addresses();
        let options = options.with_unavailable_code();
        let broker = Broker::start(options.asking(&service).set("rabbitmq.amqp_addr", amqp.to_string()));
        Self { broker, service, amqp }
    }

    #[track_caller]
    fn connect(&self, connect: &Connect) -> Client {
        self.broker.connect(connect).accepted().0
    }

    #[track_caller]
    fn refusal(&self, connect: &Connect) -> u8 {
        self.broker.connect(connect).refused()
    }

    #[track_caller]
    fn connect_amqp(&self, username: &str) -> Reply<AmqpClient> {
        Login::new(username, PASSWORD).connect(self.amqp)
    }
}

/// A clean MQTT 5 session with the password that the service accepts.
fn login(username: &str, client_id: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, client_id).login(username, PASSWORD)
}

fn persistent(username: &str, client_id: &str) -> Connect {
    login(username, client_id).persistent(600)
}
