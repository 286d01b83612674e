//! Shows that RabbitMQ with other settings behaves as the tests of our keys expect.

use ciqadamq_tests::rabbitmq::RabbitMq;

use crate::migrations::rabbitmq::settings::check_sparkplug;

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_maps_sparkplug_topics_alike() {
    check_sparkplug(&RabbitMq::start_with("mqtt.sparkplug = true\n", &[]).site());
}
