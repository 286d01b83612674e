//! `cargo xtask perf amqp`: CPU time per message between MQTT devices and an AMQP backend, beside RabbitMQ.
//!
//! The backend has a quorum queue. The devices have persistent MQTT 5 sessions, for which RabbitMQ uses classic queues.
//! The later cases pass through exchanges of the backend.

use std::time::{Duration, Instant};
use std::{env, fs, thread};

use ciqadamq_tests::amqp::{self, Exchange, Message, Queue, TOPIC};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{RabbitMq, Site, login};
use ciqadamq_tests::{BrokerOptions, Client, Outcome};

/// The brokers take turns, so that a change in the machine's speed affects both.
const ROUNDS: usize = 5;
const DEVICES: usize = 100;
/// The backend's prefetch, and its limit of unconfirmed messages. Each device has one unacknowledged message.
const WINDOW: usize = 100;
const BODY_BYTES: usize = 64;
const QUEUE: &str = "inbox";
/// The backend's exchanges: behind the MQTT exchange, before it, and apart from it.
const INBOUND: &str = "inbound";
const OUTBOUND: &str = "outbound";
const JOBS: &str = "jobs";

#[test]
#[ignore = "a measurement that needs RabbitMQ; run `cargo xtask perf amqp`"]
fn cpu_per_message_beside_rabbitmq() {
    let messages: usize = env::var("CIQADAMQ_AMQP_MESSAGES").map_or(50_000, |count| count.parse().unwrap());
    let per_device = messages.div_ceil(ROUNDS * DEVICES);
    let messages = per_device * ROUNDS * DEVICES;
    let rabbit = RabbitMq::start();
    let options = BrokerOptions::new().set("limits.publish_messages_per_sec", 0).set("limits.publish_bytes_per_sec", 0);
    let (broker, site) = Site::start(options);
    let mut sides = [Side::connect(&site, broker.pid()), Side::connect(&rabbit.site(), rabbit.pid())];

    println!("\n{messages} messages of {BODY_BYTES} bytes in each direction, {DEVICES} devices");
    compare("devices to backend", &mut sides, per_device, Side::upstream);
    compare("backend to devices", &mut sides, per_device, |side, count| side.downstream(TOPIC, count));
    sides.iter_mut().for_each(Side::add_exchanges);
    compare("devices to backend, own exchange", &mut sides, per_device, Side::upstream);
    compare("backend to devices, own exchange", &mut sides, per_device, |side, count| side.downstream(OUTBOUND, count));
    compare("backend to backend, own exchange", &mut sides, per_device, Side::jobs);
    for side in &mut sides {
        assert_eq!(side.backend.inspect(QUEUE).unwrap().messages, 0);
    }
}

/// Measures one case after a round that warms up, and prints the result.
fn compare(case: &str, sides: &mut [Side; 2], per_device: usize, deliver: fn(&mut Side, usize)) {
    sides.iter_mut().for_each(|side| deliver(side, per_device));
    let mut costs = [Cost::default(); 2];
    for _ in 0..ROUNDS {
        for (side, cost) in sides.iter_mut().zip(&mut costs) {
            cost.add(side.pid, || deliver(side, per_device));
        }
    }
    let messages = (per_device * ROUNDS * DEVICES) as f64;
    let [ours, theirs] = costs.map(|cost| cost.cpu.as_secs_f64() * 1e6 / messages);
    let [our_rate, their_rate] = costs.map(|cost| messages / cost.elapsed.as_secs_f64());
    println!(
        "CPU per message, {case}: ciqadamq {ours:.1} µs ({our_rate:.0}/s), \
         RabbitMQ {theirs:.1} µs ({their_rate:.0}/s), ratio {:.2}",
        ours / theirs
    );
}

#[derive(Clone, Copy, Default)]
struct Cost {
    cpu: Duration,
    elapsed: Duration,
}

impl Cost {
    fn add(&mut self, pid: u32, work: impl FnOnce()) {
        let cpu_before = cpu_time(pid);
        let started = Instant::now();
        work();
        self.elapsed += started.elapsed();
        self.cpu += cpu_time(pid) - cpu_before;
    }
}

/// The user and system time of a process, including its threads that have ended.
fn cpu_time(pid: u32) -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit(") ").next().unwrap().split(' ');
    fields.skip(11).take(2).map(|ticks| TICK * ticks.parse().unwrap()).sum()
}

/// One broker's clients.
struct Side {
    pid: u32,
    backend: amqp::Client,
    /// A second backend, which may do everything.
    producer: amqp::Client,
    devices: Vec<Client>,
}

impl Side {
    fn connect(site: &Site, pid: u32) -> Self {
        site.create_user("backend", [".*"; 3]);
        site.api.set_topics("backend", r"^chat\.", r"^chatsync\.");
        let mut backend = site.log_in("backend").unwrap();
        backend.declare_bound(&Queue::quorum(QUEUE), &["chatsync.*"]);
        backend.select_confirms().unwrap();
        backend.prefetch(WINDOW as u16).unwrap();
        backend.consume(QUEUE).unwrap();

        site.create_user("device", [".*"; 3]);
        site.api.set_topics("device", r"^chatsync\.{client_id}$", r"^chat\.{client_id}\.");
        let connect = |n: usize| {
            let mut device = site.connect(&login("device", &n.to_string()).persistent(3600).keep_alive(600));
            device.subscribe(&[&format!("chat/{n}/#")]);
            device
        };
        let mut producer = site.backend();
        producer.select_confirms().unwrap();
        Self { pid, backend, producer, devices: (0..DEVICES).map(connect).collect() }
    }

    /// Afterwards the devices' messages reach the queue only through [`INBOUND`].
    fn add_exchanges(&mut self) {
        let producer = &mut self.producer;
        for (name, kind) in [(INBOUND, "topic"), (OUTBOUND, "topic"), (JOBS, "direct")] {
            producer.create_exchange(&Exchange::new(name, kind)).unwrap();
        }
        producer.unbind(QUEUE, "chatsync.*").unwrap();
        producer.link(TOPIC, INBOUND, "chatsync.#").unwrap();
        producer.bind_to(INBOUND, QUEUE, "chatsync.*").unwrap();
        producer.link(OUTBOUND, TOPIC, "chat.#").unwrap();
        producer.bind_to(JOBS, QUEUE, "job").unwrap();
    }

    /// The devices publish at QoS 1, and the backend acknowledges each message.
    fn upstream(&mut self, per_device: usize) {
        thread::scope(|scope| {
            scope.spawn(|| {
                for sequence in 0..per_device {
                    let publish = |(n, device): (usize, &mut Client)| {
                        device.send_publish(&Publish::new(format!("chatsync/{n}"), body(sequence), 1))
                    };
                    let ids: Vec<_> = self.devices.iter_mut().enumerate().map(publish).collect();
                    for (device, id) in self.devices.iter_mut().zip(ids) {
                        assert_eq!(device.finish_publish(1, id), Outcome::Acked(0));
                    }
                }
            });
            let mut received = [0; DEVICES];
            for _ in 0..per_device * DEVICES {
                let delivery = self.backend.delivery();
                let n: usize = delivery.message.key.strip_prefix("chatsync.").unwrap().parse().unwrap();
                assert_eq!(delivery.message.text(), body(received[n]), "from device {n}");
                received[n] += 1;
                self.backend.ack(delivery.tag);
            }
        });
        // The response follows the last acknowledgements, so their cost is counted.
        self.backend.inspect(QUEUE).unwrap();
    }

    /// The backend publishes with confirms, and the devices acknowledge each message.
    fn downstream(&mut self, exchange: &str, per_device: usize) {
        let messages = || (0..per_device).flat_map(|sequence| (0..DEVICES).map(move |n| (n, body(sequence))));
        thread::scope(|scope| {
            scope.spawn(|| {
                for (n, body) in messages() {
                    self.backend.send_publish(&Message::to(exchange, &format!("chat.{n}.m"), body), false);
                    assert_eq!(self.backend.await_confirms(WINDOW - 1), Ok(true));
                }
                assert_eq!(self.backend.await_confirms(0), Ok(true));
            });
            for (n, body) in messages() {
                assert_eq!(self.devices[n].expect(&format!("chat/{n}/m"), &body).qos, 1);
            }
        });
    }

    /// The producer publishes with confirms, and the backend acknowledges each message.
    fn jobs(&mut self, per_device: usize) {
        let bodies = || (0..per_device * DEVICES).map(body);
        thread::scope(|scope| {
            scope.spawn(|| {
                for body in bodies() {
                    self.producer.send_publish(&Message::to(JOBS, "job", body), false);
                    assert_eq!(self.producer.await_confirms(WINDOW - 1), Ok(true));
                }
                assert_eq!(self.producer.await_confirms(0), Ok(true));
            });
            for body in bodies() {
                let delivery = self.backend.delivery();
                assert_eq!(delivery.message.text(), body);
                self.backend.ack(delivery.tag);
            }
        });
        self.backend.inspect(QUEUE).unwrap();
    }
}

fn body(sequence: usize) -> String {
    format!("{sequence:0BODY_BYTES$}")
}
