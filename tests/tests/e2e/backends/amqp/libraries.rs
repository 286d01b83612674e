//! Backends written with pika, aio-pika and amqplib. `tests/clients/amqp/README.md` describes what each of them does.

use std::process::{Child, Command};

use ciqadamq_tests::amqp::Queue;
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::rabbitmq::{PASSWORD, Site, login};
use ciqadamq_tests::{Client, WAIT, eventually, programs};

shared_cases![pika_serves_devices, aio_pika_serves_devices, amqplib_serves_devices];

const REPLIES: &str = "chat/u1/reply";

fn pika_serves_devices(site: &Site) {
    serve(site, programs::amqp_python().arg(programs::script("amqp/pika_backend.py")));
}

fn aio_pika_serves_devices(site: &Site) {
    serve(site, programs::amqp_python().arg(programs::script("amqp/aio_pika_backend.py")));
}

fn amqplib_serves_devices(site: &Site) {
    serve(site, programs::amqplib().arg(programs::script("amqp/amqplib_backend.js")));
}

fn serve(site: &Site, program: &mut Command) {
    site.create_user("backend", [".*"; 3]);
    site.create_user("u1", [".*"; 3]);
    site.api.set_topics("u1", r"^chatsync\.{username}$", r"^chat\.{username}\.");
    program.arg(format!("amqp://backend:{PASSWORD}@{}/%2F", site.amqp));
    let connect = login("u1", "phone").persistent(600);
    let mut device = site.connect(&connect);
    device.subscribe(&["chat/u1/#"]);

    let backend = Backend(program.spawn().unwrap());
    assert_eq!(device.message_within(4 * WAIT).unwrap().topic, "chat/u1/ready");
    let large = "x".repeat(300_000);
    for (body, qos) in [("hello", 1), ("unacknowledged", 0), (&large, 1), ("retry", 1)] {
        request(&mut device, body, qos);
        expect_reply(&mut device, body, body == "retry");
    }
    request(&mut device, "discard", 1);
    request(&mut device, "stop", 1);
    expect_reply(&mut device, "stop", false);
    backend.wait();

    // The request waits for the backend, and its reply waits for the device.
    request(&mut device, "stop", 1);
    device.disconnect();
    Backend(program.spawn().unwrap()).wait();
    let mut device = site.connect(&connect);
    assert_eq!(device.message().topic, "chat/u1/ready");
    expect_reply(&mut device, "stop", false);
    assert_eq!(site.backend().declare(&Queue::quorum("requests")).unwrap().messages, 0);
}

fn request(device: &mut Client, body: &str, qos: u8) {
    let request = Publish::new("chatsync/u1", body, qos)
        .with(id::RESPONSE_TOPIC, Value::Bytes(REPLIES.into()))
        .with(id::CORRELATION_DATA, Value::Bytes(body.len().to_string().into()))
        .with(id::CONTENT_TYPE, Value::Bytes("text/plain".into()))
        .with(id::USER_PROPERTY, Value::Pair("language".into(), "en".into()));
    device.publish(&request);
}

#[track_caller]
fn expect_reply(device: &mut Client, request: &str, is_redelivered: bool) {
    let reply = device.expect(REPLIES, &request.to_uppercase());
    assert_eq!(reply.qos, 1);
    for property in [
        (id::CORRELATION_DATA, Value::Bytes(request.len().to_string().into())),
        (id::CONTENT_TYPE, Value::Bytes("text/plain".into())),
        (id::USER_PROPERTY, Value::Pair("language".into(), "en".into())),
        (id::USER_PROPERTY, Value::Pair("redelivered".into(), is_redelivered.to_string().into())),
    ] {
        assert!(reply.properties.0.contains(&property), "{property:?} is not in {:?}", reply.properties);
    }
}

/// A program that ends with the test.
struct Backend(Child);

impl Backend {
    #[track_caller]
    fn wait(mut self) {
        assert!(eventually("the backend ends", || self.0.try_wait().unwrap()).success());
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        // The process may have exited already.
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}
