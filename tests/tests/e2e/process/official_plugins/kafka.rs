//! The Kafka bridges with their sample files. The server is librdkafka's mock cluster, unless `CIQADAMQ_KAFKA_SERVER` names one.

mod benchmark;
mod egress;
mod failover;
mod ingress;
mod new_topics;
mod parking;
mod problems;
mod queues;
mod security;
mod topics;

use std::fs;

use ciqadamq_tests::kafka::{Kafka, WAIT};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, shipped_config};

const EGRESS: &str = "rmqtt-bridge-egress-kafka";
const INGRESS: &str = "rmqtt-bridge-ingress-kafka";
/// The session of the queue that the egress's sample has.
const QUEUE: &str = "$bridge/kafka+to_kafka/updates";
/// More messages than an egress takes from its queue at a time.
const BEYOND_WINDOW: usize = 4200;

/// A sample that is enabled and uses this server and its topic, after further replacements. Its group has the topic's name.
#[track_caller]
fn sample(plugin: &str, kafka: &Kafka, changes: &[(&str, &str)]) -> String {
    let (topic, group) = (format!("\"{}\"", kafka.topic), format!("group_id = \"{}\"", kafka.topic));
    let mut all = vec![("enable = false", "enable = true"), ("127.0.0.1:9092", &kafka.addr)];
    all.extend_from_slice(changes);
    let mut text = shipped_config(&format!("plugins/{plugin}.toml"));
    for (old, new) in all {
        assert!(text.contains(old), "the sample of {plugin} has no `{old}`");
        text = text.replace(old, new);
    }
    text.replace("\"ciqadamq-${local.topic}\"", &topic)
        .replace("\"news\"", &topic)
        .replace("group_id = \"ciqadamq\"", &group)
}

#[track_caller]
fn start(options: BrokerOptions, plugin: &str, kafka: &Kafka, changes: &[(&str, &str)]) -> Broker {
    Broker::start_with_plugin(options, plugin, &sample(plugin, kafka, changes))
}

/// Starts three nodes with these plugins and their files.
#[track_caller]
fn start_cluster(options: &BrokerOptions, files: &[(&str, String)]) -> Cluster {
    start_nodes(3, |_| options.clone(), files)
}

#[track_caller]
fn start_nodes(count: u8, options: impl Fn(u8) -> BrokerOptions, files: &[(&str, String)]) -> Cluster {
    let enable = |options: BrokerOptions, (plugin, _): &(&str, String)| options.args(&["--enable", plugin]);
    let mut cluster = Cluster::prepare_lean(count, |n| files.iter().fold(options(n).set("plugins.dir", "."), enable));
    for n in cluster.ids() {
        for (plugin, text) in files {
            fs::write(cluster[n].dir().join(format!("{plugin}.toml")), text).unwrap();
        }
        cluster[n].spawn();
    }
    cluster.wait_ready();
    cluster
}

/// Replaces the file of a single node's plugin.
fn write_file(broker: &Broker, plugin: &str, text: &str) {
    fs::write(broker.dir().join(format!("plugins/{plugin}.toml")), text).unwrap();
}

/// The errors of `check-config`, if it fails.
fn config_errors(broker: &Broker, plugin: &str) -> Option<String> {
    let check = broker.run(&["--config", "ciqadamq.toml", "--enable", plugin, "check-config"]);
    (!check.status.success()).then(|| String::from_utf8_lossy(&check.stderr).into())
}

#[track_caller]
fn wait_for_log(broker: &Broker, text: &str) {
    let is_logged = ciqadamq_tests::happens_within(WAIT, || broker.log().contains(text));
    assert!(is_logged, "`{text}` is not in the log: {}", broker.log());
}

/// The rows of the list of problems, each as JSON text.
fn problems(broker: &Broker) -> Vec<String> {
    let list = broker.rest.get("/api/v1/problems").json();
    list["problems"].as_array().unwrap().iter().map(ToString::to_string).collect()
}

/// Waits until the list of problems is one row with this text, and returns that.
#[track_caller]
fn wait_for_problem(broker: &Broker, text: &str) -> String {
    let mut rows = Vec::new();
    let is_listed = ciqadamq_tests::happens_within(WAIT, || {
        rows = problems(broker);
        rows.len() == 1 && rows[0].contains(text)
    });
    assert!(is_listed, "`{text}` is not the one problem: {rows:#?}");
    rows.remove(0)
}

#[track_caller]
fn wait_for_problems_to_end(broker: &Broker) {
    let have_ended = ciqadamq_tests::happens_within(WAIT, || problems(broker).is_empty());
    assert!(have_ended, "{:#?}", problems(broker));
}

fn count(broker: &Broker, counter: &str) -> usize {
    broker.rest.metric(&format!("ciqadamq_kafka_{counter}_total"), &[]) as usize
}

#[track_caller]
fn wait_for_count(broker: &Broker, counter: &str, expected: usize) {
    ciqadamq_tests::happens_within(WAIT, || count(broker, counter) >= expected);
    assert_eq!(count(broker, counter), expected, "{counter}");
}

/// The session of the egress's queue, if it exists.
fn queue_session(broker: &Broker) -> Option<serde_json::Value> {
    let all = broker.rest.get("/api/v1/sessions?limit=100").json();
    all["sessions"].as_array().unwrap().iter().find(|session| session["clientid"] == QUEUE).cloned()
}

/// Reads the topic, and applies [`repeats_in`] to its values.
#[track_caller]
fn repeats(kafka: &Kafka, count: usize) -> usize {
    repeats_in(kafka.read(count).iter().map(|record| record.value.parse().unwrap()), count)
}

/// Checks that the first occurrences are the numbers below `count` in order, and returns how many others there are.
#[track_caller]
fn repeats_in(numbers: impl IntoIterator<Item = usize>, count: usize) -> usize {
    let (mut next, mut repeats) = (0, 0);
    for number in numbers {
        assert!(number <= next, "{number} came before {next}");
        if number == next { next += 1 } else { repeats += 1 }
    }
    assert_eq!(next, count, "messages are missing");
    repeats
}
