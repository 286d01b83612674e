//! What a backend uses: AMQP, chat events and rooms.

pub mod amqp;
pub mod chat;
mod rooms;
