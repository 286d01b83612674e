//! What a backend uses: AMQP, chat events, declared groups, HTTP groups, purposes, rooms, undeclared queues and work queues.

mod amqp;
mod chat;
mod declared;
mod http_groups;
mod purpose;
mod rooms;
mod undeclared;
mod work;
