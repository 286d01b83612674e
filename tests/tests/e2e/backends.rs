//! What a backend uses: AMQP, chat events, declared groups, HTTP groups, purposes, rooms and work queues.

pub mod amqp;
pub mod chat;
pub mod declared;
pub mod http_groups;
mod purpose;
pub mod rooms;
pub mod work;
