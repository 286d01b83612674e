//! A client that makes progress keeps its connection, however long others wait for the memory of its buffers.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{self, Login, Queue};
use ciqadamq_tests::mqtt::{self, Publish, Value, id, kind};
use ciqadamq_tests::slow_link::{self, Bottleneck};
use ciqadamq_tests::{Client, Connect, Version, WAIT, eventually, eventually_within};

use super::{assert_peak_within_limit, clean, connect, limited, options, payload, persistent, subscriber};
use crate::backends::amqp::native::Native;

const PICTURE_BYTES: usize = 500_000;
const TICK: Duration = Duration::from_millis(100);
/// 1 Mbit/s.
const BYTES_PER_TICK: usize = 12_500;

/// A device whose socket has the system's default buffers, and is read at a limited rate.
struct Phone {
    client: Client,
    socket: TcpStream,
    received: Vec<u8>,
}

impl Phone {
    fn new(client: Client) -> Self {
        let socket = client.stream.socket().unwrap();
        socket.set_nonblocking(true).unwrap();
        Self { client, socket, received: Vec::new() }
    }

    fn read(&mut self) {
        let mut bytes = [0; BYTES_PER_TICK];
        match self.socket.read(&mut bytes) {
            Ok(len @ 1..) => self.received.extend(&bytes[..len]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            end => panic!("the connection has ended after {} bytes: {end:?}", self.received.len()),
        }
    }

    fn has(&self, picture: &[u8]) -> bool {
        self.received.len() > picture.len() && self.received.ends_with(picture)
    }
}

#[test]
fn a_picture_reaches_400_slow_phones_with_persistent_sessions() {
    send_a_picture_to_a_room(|login| login.persistent(3600));
}

#[test]
fn a_picture_reaches_400_slow_phones_with_clean_sessions() {
    send_a_picture_to_a_room(|login| login);
}

/// The copies take more than the budget of the buffers, so most phones wait for the first ones.
fn send_a_picture_to_a_room(session: fn(Connect) -> Connect) {
    let node = Native::start(options().set("limits.memory_bytes", "512MB"));
    let users: Vec<_> = (0..40).map(|number| node.broker.user(&format!("user{number}"))).collect();
    let phone = |number: usize| {
        let user = &users[number % users.len()];
        let login = session(user.connect(Version::V5, &format!("phone{number}")).keep_alive(0));
        Phone::new(subscriber(&node, &login, &format!("chat/{}/#", user.userid)))
    };
    let mut phones: Vec<_> = (0..400).map(phone).collect();
    let mut worker = subscriber(&node, &persistent(&node, "worker"), "$share/workers/chatsync");
    let outsider = node.broker.user("outsider").connect(Version::V5, "outsider").keep_alive(0);
    let mut outsider = subscriber(&node, &session(outsider), "chat/outsider/#");
    let mut backend = connect(&node, &clean(&node, "backend"));
    let picture = payload(0, 1, PICTURE_BYTES);
    let userids: Vec<_> = users.iter().map(|user| user.userid.as_str()).collect();
    let list = Value::Pair("x-userids".into(), userids.join(",").into());
    backend.publish_burst([Publish::new("chat/{userid}/room", &picture, 1).with(id::USER_PROPERTY, list)]);
    let buffered_bytes = || node.broker.rest.metric("ciqadamq_buffered_bytes", &[]);
    eventually("the phones hold the budget", || (buffered_bytes() > 70e6).then_some(()));

    let began = Instant::now();
    let mut waited_behind_others = None;
    thread::scope(|scope| {
        let working = scope.spawn(|| {
            backend.publish_burst([Publish::new("chatsync", &picture, 1)]);
            assert!(worker.message().payload == picture);
            backend.publish_burst([Publish::new("chat/outsider/m", &picture[..100_000], 1)]);
            assert!(outsider.message().payload == picture[..100_000]);
        });
        while !phones.iter().all(|phone| phone.has(&picture)) {
            assert!(began.elapsed() < 8 * WAIT, "some phones do not get the picture");
            thread::sleep(TICK);
            phones.iter_mut().for_each(Phone::read);
            if working.is_finished() {
                waited_behind_others.get_or_insert(phones.iter().filter(|phone| phone.received.is_empty()).count());
            }
        }
    });
    println!("the last phone has the picture after {:?}", began.elapsed());

    assert!(
        waited_behind_others.is_some_and(|phones| phones > 0),
        "the worker or the outsider has waited for all phones"
    );
    assert_eq!(node.broker.rest.metric("ciqadamq_queues_shed_total", &[]), 0.0);
    for Phone { mut client, socket, .. } in phones {
        socket.set_nonblocking(false).unwrap();
        assert!(client.ping());
    }
}

#[test]
fn stalled_receivers_are_disconnected_but_no_slow_reader_or_sender_beside_them() {
    const BYTES: usize = 900_000;
    const BYTES_PER_SEC: u32 = 50_000;
    let node = Native::start(limited());
    let large = payload(0, 1, BYTES);
    let mut backend = connect(&node, &clean(&node, "backend"));
    let stall = |number: usize| subscriber(&node, &clean(&node, &format!("stalled{number}")), "crowd");
    let _stalled: Vec<_> = (0..200).map(stall).collect();

    let link = |addr| slow_link::open(addr, BYTES_PER_SEC, Bottleneck::Direct);
    let mut reader = Client::connect(&clean(&node, "reader"), link(node.broker.tcp)).accepted().0;
    reader.subscribe(&["slow"]);
    let mut consumer = Login::from(&node.root).connect(link(node.amqp)).unwrap();
    consumer.timeout = 8 * WAIT;
    consumer.declare(&Queue::durable("slow")).unwrap();
    consumer.consume("slow").unwrap();
    let mut sender = connect(&node, &clean(&node, "sender"));

    backend.publish_burst([Publish::new("slow", &large, 1)]);
    node.backend().publish(&amqp::Message::direct("slow", &large)).unwrap();
    backend.publish_burst([Publish::new("crowd", &large, 1)]);
    thread::scope(|scope| {
        scope.spawn(|| assert!(reader.message_within(8 * WAIT).unwrap().payload == large));
        scope.spawn(|| assert!(consumer.delivery().message.body == large));
        let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
        for piece in upload.chunks(BYTES_PER_SEC as usize / 10) {
            sender.send(piece);
            thread::sleep(TICK);
        }
        assert_eq!(sender.expect_ack(kind::PUBACK, 1), 0);
    });

    assert!(node.broker.rest.metric("ciqadamq_queues_shed_total", &[]) > 0.0);
    assert!(reader.ping());
    consumer.inspect("slow").unwrap();
    assert_peak_within_limit(&node.broker);
}

#[test]
fn incomplete_uploads_above_the_budget_stop_no_delivery() {
    let node = Native::start(options().set("limits.memory_bytes", "512MB"));
    let large = payload(0, 1, 900_000);
    let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
    let (most, rest) = upload.split_at(upload.len() - 1);
    let mut senders: Vec<_> =
        (0..150).map(|number| connect(&node, &clean(&node, &format!("sender{number}")))).collect();
    senders.iter_mut().for_each(|sender| sender.send(most));
    let buffered_bytes = || node.broker.rest.metric("ciqadamq_buffered_bytes", &[]);
    eventually("the uploads take over a quarter of the memory", || (buffered_bytes() > 134.5e6).then_some(()));

    let mut worker = subscriber(&node, &persistent(&node, "worker"), "$share/workers/chatsync");
    connect(&node, &clean(&node, "backend")).publish_burst([Publish::new("chatsync", &large, 1)]);
    assert!(worker.message().payload == large);
    for mut sender in senders {
        sender.send(rest);
        assert!(sender.expect_ack(kind::PUBACK, 1) < 0x80);
    }
}

#[test]
fn a_long_wait_for_the_budget_is_a_problem_until_it_ends() {
    let node = Native::start(limited());
    let phone = |number: usize| Phone::new(subscriber(&node, &clean(&node, &format!("phone{number}")), "video"));
    let mut phones: Vec<_> = (0..150).map(phone).collect();
    let video = payload(0, 1, 1_000_000);
    connect(&node, &clean(&node, "backend")).publish_burst([Publish::new("video", &video, 1)]);
    let is_listed = || node.broker.rest.get("/api/v1/problems").text().contains("send-buffers");

    eventually_within(8 * WAIT, "the wait is listed", || {
        thread::sleep(4 * TICK);
        phones.iter_mut().for_each(Phone::read);
        is_listed().then_some(())
    });
    assert_eq!(node.broker.rest.get("/ready").status, 200);

    drop(phones);
    eventually("the problem ends", || (!is_listed()).then_some(()));
}
