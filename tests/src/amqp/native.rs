//! Our broker with an AMQP listener and native users, and without the compatibility mode.

use std::net::SocketAddr;
use std::path::Path;

use super::{Client, Login, Reply};
use crate::{Account, Broker, BrokerOptions, free_addresses};

/// A running broker with an AMQP listener.
pub struct Native {
    /// The broker.
    pub broker: Broker,
    /// The address of the AMQP listener.
    pub amqp: SocketAddr,
    /// A superuser.
    pub root: Account,
}

impl Native {
    /// Starts a broker, and creates its superuser.
    pub fn start(options: BrokerOptions) -> Self {
        Self::start_with_files(options, |_| ())
    }

    /// Like [`Self::start`], after `prepare` has put files into the broker's working directory.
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

    /// Opens an AMQP connection as this user.
    #[track_caller]
    pub fn log_in(&self, account: &Account) -> Reply<Client> {
        Login::from(account).connect(self.amqp)
    }
}
