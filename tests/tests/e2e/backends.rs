//! What a backend uses: AMQP, chat events, declared groups, HTTP groups, rooms and work queues.

pub mod amqp;
pub mod chat;
pub mod declared;
pub mod http_groups;
mod rooms;
pub mod work;
