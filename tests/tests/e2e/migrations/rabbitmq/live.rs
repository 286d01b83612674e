//! Tests with a real RabbitMQ and real management tools. `cargo xtask rabbitmq` runs them.

mod amqp;
pub mod auth_http;
mod frameworks;
mod rabbitmqadmin;
pub mod server;
mod settings;
mod tools;
mod verdicts;
