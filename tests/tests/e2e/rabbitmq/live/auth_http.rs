//! Shows that the requests which the tests of ciqadamq-auth-http expect are RabbitMQ's.

use super::server::RabbitMq;
use crate::auth_http::requests::{check_amqp, check_mqtt};
use crate::auth_http::service::Service;

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_makes_the_expected_http_requests() {
    let service = Service::start();
    let urls = service.urls().map(|(key, url)| format!("{key} = {url}\n")).concat();
    let rabbit = RabbitMq::start_with(&format!("auth_backends.1 = http\n{urls}"), &["rabbitmq_auth_backend_http"]);
    check_mqtt(&service, rabbit.mqtt);
    check_amqp(&service, rabbit.site().amqp);
}
