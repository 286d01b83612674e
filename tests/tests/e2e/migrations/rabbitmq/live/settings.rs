//! Shows that RabbitMQ 3, and RabbitMQ with other settings, behave as the tests of our keys expect.

use super::server::RabbitMq;
use crate::backends::amqp::rabbitmq_3;
use crate::migrations::rabbitmq::settings::check_sparkplug;

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_maps_sparkplug_topics_alike() {
    check_sparkplug(&RabbitMq::start_with("mqtt.sparkplug = true\n", &[]).site());
}

#[test]
#[ignore = "needs RabbitMQ 3; run `cargo xtask rabbitmq --server-3 FILE`"]
fn version_3_passes_its_cases() {
    let rabbit = RabbitMq::start_version_3();
    for (name, case) in rabbitmq_3::CASES {
        println!("{name}");
        case(&rabbit.site());
    }
}
