//! An AMQP 0-9-1 test client. It shares no code with the broker, so a bug in the broker's codec cannot cancel itself
//! out.

mod client;
mod exchanges;
mod login;
mod message;
mod native;
mod queues;
mod transfer;
mod wire;

pub use client::{Client, Closed, Command, Reply};
pub use exchanges::Exchange;
pub use login::{Login, Tuning};
pub use message::{Message, Properties};
pub use native::Native;
pub use queues::{Declared, Queue};
pub use transfer::{Confirm, Delivery};
pub use wire::{Fields, Reader, Table, Value, frame, kind, table};

/// The exchange that MQTT clients use.
pub const TOPIC: &str = "amq.topic";

/// A class id and a method id.
pub type Method = (u16, u16);

/// The methods that tests send or expect.
#[allow(missing_docs, reason = "the names are those of the standard")]
pub mod method {
    use super::Method;

    pub const CONNECTION_START: Method = (10, 10);
    pub const CONNECTION_START_OK: Method = (10, 11);
    pub const CONNECTION_TUNE: Method = (10, 30);
    pub const CONNECTION_TUNE_OK: Method = (10, 31);
    pub const CONNECTION_OPEN: Method = (10, 40);
    pub const CONNECTION_CLOSE: Method = (10, 50);
    pub const CONNECTION_CLOSE_OK: Method = (10, 51);
    pub const CONNECTION_BLOCKED: Method = (10, 60);
    pub const CONNECTION_UNBLOCKED: Method = (10, 61);
    pub const CONNECTION_UPDATE_SECRET: Method = (10, 70);
    pub const CHANNEL_OPEN: Method = (20, 10);
    pub const CHANNEL_CLOSE: Method = (20, 40);
    pub const CHANNEL_CLOSE_OK: Method = (20, 41);
    pub const EXCHANGE_DECLARE: Method = (40, 10);
    pub const EXCHANGE_DELETE: Method = (40, 20);
    pub const EXCHANGE_BIND: Method = (40, 30);
    pub const EXCHANGE_UNBIND: Method = (40, 40);
    pub const EXCHANGE_UNBIND_OK: Method = (40, 51);
    pub const QUEUE_DECLARE: Method = (50, 10);
    pub const QUEUE_BIND: Method = (50, 20);
    pub const QUEUE_PURGE: Method = (50, 30);
    pub const QUEUE_DELETE: Method = (50, 40);
    pub const QUEUE_UNBIND: Method = (50, 50);
    pub const BASIC_QOS: Method = (60, 10);
    pub const BASIC_CONSUME: Method = (60, 20);
    pub const BASIC_CANCEL: Method = (60, 30);
    pub const BASIC_CANCEL_OK: Method = (60, 31);
    pub const BASIC_PUBLISH: Method = (60, 40);
    pub const BASIC_RETURN: Method = (60, 50);
    pub const BASIC_DELIVER: Method = (60, 60);
    pub const BASIC_GET: Method = (60, 70);
    pub const BASIC_GET_OK: Method = (60, 71);
    pub const BASIC_GET_EMPTY: Method = (60, 72);
    pub const BASIC_ACK: Method = (60, 80);
    pub const BASIC_REJECT: Method = (60, 90);
    pub const BASIC_RECOVER: Method = (60, 110);
    pub const BASIC_NACK: Method = (60, 120);
    pub const CONFIRM_SELECT: Method = (85, 10);
    pub const TX_SELECT: Method = (90, 10);
}
