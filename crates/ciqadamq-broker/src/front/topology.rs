//! Changes to named queues and exchanges, which both AMQP clients and administrators make.

pub(crate) mod authors;
pub(crate) mod exchange_changes;
pub(crate) mod queue_changes;
