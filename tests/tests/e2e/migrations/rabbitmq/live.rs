//! Tests with a real RabbitMQ and real management tools. `cargo xtask rabbitmq` runs them.
//!
//! It also runs the modules `on_rabbitmq` of `backends::amqp` and `logins::auth_http`.

mod frameworks;
mod rabbitmqadmin;
mod settings;
mod tools;
mod verdicts;
