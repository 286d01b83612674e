//! `cargo xtask perf kafka`: the rate of both bridges on one node, and the broker's CPU time.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs};

use ciqadamq_tests::kafka::{Record, Script};
use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind, packet};
use ciqadamq_tests::{Broker, BrokerOptions, Signal, Version, env_number};

use super::{EGRESS, INGRESS, Kafka, WAIT, sample};
use crate::process::official_plugins::backend;

const ROUNDS: usize = 3;
const PAYLOAD_BYTES: usize = 100;
/// The subscriber acknowledges this many messages in one write, or fewer when it has no more.
const ACKS_MAX: usize = 100;

/// The time that the messages took, and the broker's CPU time meanwhile.
type Times = (Duration, Duration);
type Direction = fn(Option<PathBuf>, usize) -> Times;

#[test]
#[ignore = "a benchmark; run `cargo xtask perf kafka`"]
fn both_directions() {
    let count = env_number("CIQADAMQ_KAFKA_MESSAGES").unwrap_or(100_000) as usize;
    let baseline = env::var_os("CIQADAMQ_KAFKA_BASELINE").map(|path| ("baseline", Some(PathBuf::from(path))));
    let brokers: Vec<_> = [("this", None)].into_iter().chain(baseline).collect();
    println!("\n{count} QoS 1 messages of {PAYLOAD_BYTES} bytes; the median of {ROUNDS} rounds");
    for (direction, measure) in [("to Kafka", egress as Direction), ("from Kafka", ingress)] {
        let mut results = vec![Vec::new(); brokers.len()];
        for _ in 0..ROUNDS {
            for ((_, binary), times) in brokers.iter().zip(&mut results) {
                times.push(measure(binary.clone(), count));
            }
        }
        for ((name, _), mut times) in brokers.iter().zip(results) {
            times.sort();
            let (took, cpu) = times[ROUNDS / 2];
            let (rate, micros) = (count as f64 / took.as_secs_f64(), cpu.as_secs_f64() * 1e6 / count as f64);
            println!("{direction:10} {name:8} {rate:8.0} messages/s {micros:6.1} µs of CPU each");
        }
    }
}

/// `None` is the binary under test.
fn start(binary: Option<PathBuf>, plugin: &str, file: &str) -> Broker {
    let options = BrokerOptions::new().set("mqtt.max_mqueue_bytes", 512 << 20);
    let mut broker = Broker::start_with_plugin(options, plugin, "bridges = []");
    broker.kill9();
    fs::remove_dir_all(broker.dir().join("data")).unwrap();
    fs::write(broker.dir().join(format!("plugins/{plugin}.toml")), file).unwrap();
    broker.binary = binary;
    broker.start_again();
    broker
}

fn timed(broker: &Broker, work: impl FnOnce()) -> Times {
    let (began, cpu) = (Instant::now(), cpu_time(broker));
    work();
    (began.elapsed(), cpu_time(broker) - cpu)
}

fn cpu_time(broker: &Broker) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", broker.pid())).unwrap();
    // The user and system times, in hundredths of a second.
    let ticks = stat.rsplit(')').next().unwrap().split_whitespace().skip(11).take(2);
    Duration::from_millis(ticks.map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
}

fn payload(number: usize) -> String {
    format!("{number:0PAYLOAD_BYTES$}")
}

/// From the first PUBLISH until Kafka has every record. The publisher sends 1,000 at a time.
fn egress(binary: Option<PathBuf>, count: usize) -> Times {
    let kafka = Kafka::start();
    // Release 2.4.0 has no keys.
    let broker = start(binary, EGRESS, &sample(EGRESS, &kafka, &[("remote.key", "#remote.key")]));
    let mut client = backend(&broker);
    client.publish_ok("updates", "first", 1);
    kafka.read(1);
    let mut waiter = Script::start(&mut kafka.client(&["await", &(count + 1).to_string()]));
    waiter.line();
    let messages: Vec<_> = (0..count).map(|number| Publish::new("updates", payload(number), 1)).collect();
    timed(&broker, || {
        client.publish_burst(messages);
        waiter.finish();
    })
}

/// From a backlog in Kafka to a persistent subscriber.
fn ingress(binary: Option<PathBuf>, count: usize) -> Times {
    let kafka = Kafka::start();
    let broker = start(binary, INGRESS, &sample(INGRESS, &kafka, &[("\"latest\"", "'earliest'")]));
    let (mut client, _) =
        broker.connect(&broker.superuser("root").connect(Version::V5, "worker").persistent(60)).accepted();
    client.subscribe(&["fanout/#"]);
    kafka.write((0..4).map(|partition| Record::new(partition, "first", "")));
    (0..4).for_each(|_| drop(client.message_within(WAIT).unwrap()));
    broker.signal(Signal::Stop);
    kafka.write((0..count).map(|number| Record::new(number % 4, "key", payload(number))));
    timed(&broker, || {
        broker.signal(Signal::Continue);
        let (mut missing, mut acks) = ((0..count).collect::<std::collections::BTreeSet<_>>(), Vec::new());
        while !missing.is_empty() {
            let event = client.next(if acks.is_empty() { WAIT } else { Duration::from_millis(1) });
            if let Event::Packet(Packet::Publish(message)) = &event {
                // A repeat of a first record has no number.
                message.text().parse().map(|number| missing.remove(&number)).ok();
                acks.push(packet(kind::PUBACK, 0, &message.packet_id.unwrap().to_be_bytes()));
            }
            assert!(!acks.is_empty(), "{} messages are missing: {event:?}", missing.len());
            if acks.len() >= ACKS_MAX || !matches!(event, Event::Packet(_)) {
                client.send(&std::mem::take(&mut acks).concat());
            }
        }
    })
}
