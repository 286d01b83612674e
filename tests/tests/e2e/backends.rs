//! What a backend uses: AMQP, chat events, declared groups and rooms.

pub mod amqp;
pub mod chat;
mod declared;
mod rooms;
