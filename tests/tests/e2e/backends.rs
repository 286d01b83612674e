//! What a backend uses: AMQP, chat events, declared groups, rooms and work queues.

pub mod amqp;
pub mod chat;
pub mod declared;
mod rooms;
mod work;
