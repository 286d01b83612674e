//! Direct reply-to.

use ciqadamq_tests::amqp::{Client, Confirm, Message, Queue};
use ciqadamq_tests::rabbitmq::Site;

use super::queues::wait_deleted;

pub const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// `no-ack`, and not `exclusive`.
pub const NO_ACK: [bool; 2] = [true, false];

shared_story![
    direct_reply_to_behaves_as_in_rabbitmq:
    each_channel_gets_the_reply_to_its_own_request,
    a_reply_consumer_must_come_first_be_alone_and_not_acknowledge,
];

pub fn request(queue: &str, body: &str) -> Message {
    Message::direct(queue, body).with(|properties| properties.reply_to = Some(REPLY_TO.into()))
}

/// Responds to the next request with its own body, and returns its reply address.
pub fn echo(server: &mut Client) -> String {
    let request = server.delivery();
    let address = request.message.properties.reply_to.clone().unwrap();
    server.send_publish(&Message::direct(&address, request.message.text()), false);
    server.ack(request.tag);
    address
}

fn each_channel_gets_the_reply_to_its_own_request(site: &Site) {
    let mut server = site.backend();
    let queue = server.declare_bound(&Queue::exclusive(""), &[]);
    server.consume(&queue).unwrap();
    let mut client = site.backend();
    assert_eq!(client.inspect(REPLY_TO).unwrap().name, REPLY_TO);
    let channels = ["first", "second"].map(|body| {
        let channel = client.open_channel().unwrap();
        let consumer = client.consume_with(REPLY_TO, "", NO_ACK).unwrap();
        assert_eq!(client.publish(&request(&queue, body)), Ok(Confirm::Routed));
        (channel, consumer, body, echo(&mut server))
    });
    for (channel, consumer, body, address) in channels {
        client.channel = channel;
        let reply = client.delivery();
        assert_eq!((&reply.consumer, &*reply.message.text()), (&consumer, body));
        assert!(address.starts_with("amq.rabbitmq.reply-to."), "{address}");
        assert_eq!(server.inspect(&address).unwrap().consumers, 1);
        client.cancel(&consumer).unwrap();
    }
}

fn a_reply_consumer_must_come_first_be_alone_and_not_acknowledge(site: &Site) {
    let client = &mut site.backend();
    client.expect_channel_close(406, |client| client.publish(&request("any", "x")));
    client.expect_channel_close(406, |client| client.consume(REPLY_TO));
    client.consume_with(REPLY_TO, "", NO_ACK).unwrap();
    client.expect_channel_close(406, |client| client.consume_with(REPLY_TO, "", NO_ACK));
}

#[test]
fn a_reply_queue_is_private_and_ends_with_its_consumer() {
    let (_broker, site) = Site::start(ciqadamq_tests::BrokerOptions::new());
    let server = &mut site.backend();
    let queue = server.declare_bound(&Queue::durable("requests"), &[]);
    server.consume(&queue).unwrap();
    site.create_user("caller", ["", r"^amq\.default$", ""]);
    let client = &mut site.log_in("caller").unwrap();
    let consumer = client.consume_with(REPLY_TO, "", NO_ACK).unwrap();
    client.publish(&request(&queue, "ping")).unwrap();
    let address = echo(server);
    assert_eq!(client.delivery().message.text(), "ping");
    let first = client.channel;

    server.open_channel().unwrap();
    server.expect_channel_close(405, |server| server.consume(&address));
    client.open_channel().unwrap();
    client.expect_channel_close(403, |client| client.bind(&address, "#"));
    for _ in 1..16 {
        client.consume_with(REPLY_TO, "", NO_ACK).unwrap();
        client.open_channel().unwrap();
    }
    client.expect_channel_close(403, |client| client.consume_with(REPLY_TO, "", NO_ACK));

    client.channel = first;
    client.cancel(&consumer).unwrap();
    wait_deleted(server, &address);
    assert_eq!(server.publish(&Message::direct(&address, "late")), Ok(Confirm::Returned));
    assert!(client.consume_with(REPLY_TO, "", NO_ACK).is_ok());
}
