//! Our broker with native users, and without the compatibility mode.

use std::net::SocketAddr;
use std::path::Path;

use ciqadamq_tests::amqp::{Client, Login, Reply};
use ciqadamq_tests::{Account, Broker, BrokerOptions, free_addresses};

pub struct Native {
    pub broker: Broker,
    pub amqp: SocketAddr,
    /// A superuser.
    pub root: Account,
}

impl Native {
    pub fn start(options: BrokerOptions) -> Self {
        Self::start_with_files(options, |_| ())
    }

    pub fn start_with_files(options: BrokerOptions, prepare: impl FnOnce(&Path)) -> Self {
        let [amqp] = free_addresses();
        let broker = Broker::start_with_files(options.set("rabbitmq.amqp_addr", amqp.to_string()), prepare);
        let root = broker.superuser("root");
        Self { broker, amqp, root }
    }

    /// A connection of the superuser.
    #[track_caller]
    pub fn backend(&self) -> Client {
        self.log_in(&self.root).unwrap()
    }

    #[track_caller]
    pub fn log_in(&self, account: &Account) -> Reply<Client> {
        Login::from(account).connect(self.amqp)
    }
}
