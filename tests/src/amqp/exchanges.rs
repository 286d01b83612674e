//! Exchanges, and bindings with arguments.

use super::queues::named;
use super::{Client, Fields, Reply, Table, method};

/// The arguments of `exchange.declare`, for a durable exchange.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs, reason = "the names are those of the standard")]
pub struct Exchange {
    pub name: String,
    /// The field `type`.
    pub kind: String,
    pub is_auto_delete: bool,
    pub is_internal: bool,
    pub arguments: Table,
}

impl Exchange {
    /// An exchange without flags.
    pub fn new(name: &str, kind: &str) -> Self {
        Self { name: name.into(), kind: kind.into(), ..Self::default() }
    }
}

impl Client {
    /// `exchange.declare`
    #[track_caller]
    pub fn create_exchange(&mut self, exchange: &Exchange) -> Reply<()> {
        let flags = [false, true, exchange.is_auto_delete, exchange.is_internal];
        let arguments = named(&exchange.name).short_text(&exchange.kind).bits(&flags).table(&exchange.arguments);
        self.call(method::EXCHANGE_DECLARE, &arguments).map(drop)
    }

    /// `exchange.delete`
    #[track_caller]
    pub fn delete_exchange(&mut self, name: &str, if_unused: bool) -> Reply<()> {
        self.call(method::EXCHANGE_DELETE, &named(name).bits(&[if_unused])).map(drop)
    }

    /// `exchange.bind`
    #[track_caller]
    pub fn link(&mut self, source: &str, destination: &str, key: &str) -> Reply<()> {
        self.call(method::EXCHANGE_BIND, &ends(source, destination, key).bits(&[false]).table(&Table::new())).map(drop)
    }

    /// `exchange.unbind`
    #[track_caller]
    pub fn unlink(&mut self, source: &str, destination: &str, key: &str) -> Reply<()> {
        self.cast(method::EXCHANGE_UNBIND, &ends(source, destination, key).bits(&[false]).table(&Table::new()));
        self.wait_for(&[method::EXCHANGE_UNBIND_OK]).map(drop)
    }

    /// `queue.bind` with arguments.
    #[track_caller]
    pub fn bind_with(&mut self, exchange: &str, queue: &str, key: &str, arguments: &Table) -> Reply<()> {
        self.call(method::QUEUE_BIND, &ends(exchange, queue, key).bits(&[false]).table(arguments)).map(drop)
    }

    /// `queue.unbind` with arguments.
    #[track_caller]
    pub fn unbind_with(&mut self, exchange: &str, queue: &str, key: &str, arguments: &Table) -> Reply<()> {
        self.call(method::QUEUE_UNBIND, &ends(exchange, queue, key).table(arguments)).map(drop)
    }
}

fn ends(source: &str, destination: &str, key: &str) -> Fields {
    named(destination).short_text(source).short_text(key)
}
