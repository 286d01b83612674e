//! What a backend uses: AMQP, chat events, declared groups, HTTP groups, purposes, rooms, undeclared queues and work queues.

pub mod amqp;
pub mod chat;
pub mod declared;
pub mod http_groups;
pub mod purpose;
pub mod rooms;
mod undeclared;
pub mod work;
