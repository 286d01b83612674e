//! Shows that the tests of ciqadamq-auth-http expect what RabbitMQ does.

use std::fs;

use ciqadamq_tests::auth_http::Service;
use ciqadamq_tests::rabbitmq::{RabbitMq, Site};
use tempfile::TempDir;

use super::chains;
use super::crowds::{check_expired_tokens, check_resumption};
use super::requests::{check_amqp, check_mqtt};
use super::responses::{check_login_cache, check_unusual_responses};

fn run(config: &str, check: impl FnOnce(&Site, &Service)) {
    let dir = TempDir::new().unwrap();
    let users = dir.path().join("users.json");
    fs::write(&users, chains::users().to_string()).unwrap();
    let service = Service::start();
    let rabbit = RabbitMq::start_asking(&service, &format!("{config}\nload_definitions = {}", users.display()));
    check(&rabbit.site(), &service);
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_makes_the_expected_http_requests() {
    run("auth_backends.1 = http", |site, service| {
        check_mqtt(service, site.mqtt);
        check_amqp(service, site.amqp);
        chains::check_only_http(site, service);
    });
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_reads_unusual_responses_alike() {
    run("auth_backends.1 = http\nauth_http.http_method = post", |site, service| {
        check_unusual_responses(service, site.mqtt);
    });
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_caches_logins_alike() {
    run("auth_backends.1 = cache\nauth_cache.cached_backend = http\nauth_cache.cache_ttl = 300000", |site, service| {
        check_login_cache(service, site.mqtt);
    });
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_asks_only_about_unknown_names() {
    run("auth_backends.1 = internal\nauth_backends.2 = http", chains::check_internal_then_http);
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_asks_about_permissions() {
    run("auth_backends.1.authn = internal\nauth_backends.1.authz = http", chains::check_service_permissions);
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_asks_about_passwords() {
    run("auth_backends.1.authn = http\nauth_backends.1.authz = internal", chains::check_service_passwords);
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_serves_crowds_alike() {
    run("auth_backends.1 = http", |site, service| {
        check_resumption(service, site.mqtt);
        check_expired_tokens(site.mqtt);
    });
}
