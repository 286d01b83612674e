//! How long an egress entry's queue keeps its messages, and what an edit of the file does to it.

use std::fs;
use std::ops::Range;

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Version, happens_within};

use super::{
    BEYOND_WINDOW, EGRESS, Kafka, WAIT, repeats, sample, start, start_cluster, wait_for_count, wait_for_problem,
    wait_for_problems_to_end, write_file,
};

const GROUP: &str = "kafka+to_kafka/updates";
const WIDENED: (&str, &str) = ("\"updates\"", "'updates/#'");
const SECOND_ENTRY: &str =
    "[[bridges.entries]]\ndurable = false\nlocal.topic_filter = 'other'\nremote.topic = 'other'\n";

fn publish(broker: &Broker, root: &Account, topic: &str, numbers: Range<usize>) {
    let (mut client, _) = broker.connect_when_available(&root.connect(Version::V5, "backend"));
    client.publish_burst(numbers.map(|number| Publish::new(topic, number.to_string(), 1)));
}

/// Waits until the broker has just these groups, in which so many messages wait behind those that the bridge has taken.
#[track_caller]
fn wait_for_groups(broker: &Broker, expected: &[(&str, usize)]) {
    let groups = || -> Vec<_> {
        let describe = |group: &serde_json::Value| {
            let [name, filter] = ["name", "filter"].map(|key| group[key].as_str().unwrap().to_owned());
            (format!("{name}/{filter}"), group["backlog"].as_u64().unwrap() as usize)
        };
        broker.rest.get("/api/v1/groups").json()["groups"].as_array().unwrap().iter().map(describe).collect()
    };
    let expected: Vec<_> = expected.iter().map(|(name, backlog)| (name.to_string(), *backlog)).collect();
    happens_within(WAIT, || groups() == expected);
    assert_eq!(groups(), expected);
}

#[test]
fn only_a_durable_entry_keeps_its_messages_beyond_the_expiry() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let options = BrokerOptions::new().set("mqtt.message_expiry_secs", 2);
    let mut broker = Broker::start_with_plugin(options, EGRESS, &(sample(EGRESS, &kafka, &[]) + SECOND_ENTRY));
    let root = broker.superuser("root");
    publish(&broker, &root, "updates", 0..BEYOND_WINDOW);
    publish(&broker, &root, "other", 0..BEYOND_WINDOW);
    wait_for_groups(&broker, &[("kafka+to_kafka/other", 0), (GROUP, BEYOND_WINDOW - 4096)]);
    // This edit affects only later messages.
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[("durable = true", "durable = false")]));
    broker.restart();
    kafka.order("up");
    repeats(&kafka, BEYOND_WINDOW);
}

#[test]
fn an_entry_with_a_length_drops_its_oldest_messages_and_refuses_none() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let options = BrokerOptions::new().set("mqtt.msg_max_msgs", 200);
    let mut broker = start(options, EGRESS, &kafka, &[("#max_messages = 100000", "max_messages = 10")]);
    let mut client = broker.client(&broker.superuser("root"), Version::V5, "backend");
    (0..300).for_each(|number| client.publish_ok("updates", &number.to_string(), 1));
    wait_for_groups(&broker, &[(GROUP, 10)]);
    // The messages that the bridge has taken return to the queue, and are its oldest.
    broker.restart();
    kafka.order("up");
    let numbers: Vec<usize> = kafka.read(10).iter().map(|record| record.value.parse().unwrap()).collect();
    assert_eq!(numbers, Vec::from_iter(290..300));
    wait_for_problems_to_end(&broker);
}

#[test]
fn a_queue_that_loses_its_entry_keeps_its_messages_and_takes_no_more() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let options = BrokerOptions::new().set("plugins.dir", "plugins").set("plugins.enable", [EGRESS]);
    let file = sample(EGRESS, &kafka, &[]);
    let mut broker = Broker::start_with_files(options, |dir| {
        fs::create_dir(dir.join("plugins")).unwrap();
        fs::write(dir.join(format!("plugins/{EGRESS}.toml")), &file).unwrap();
    });
    let root = broker.superuser("root");
    let misspelt = file.replace("enable = true", "enabled = true");
    let edits: [&dyn Fn(&mut Broker); 3] =
        [&|broker| write_file(broker, EGRESS, ""), &|broker| write_file(broker, EGRESS, &misspelt), &|broker| {
            broker.set("plugins.enable", [""; 0])
        }];
    for (round, edit) in edits.into_iter().enumerate() {
        publish(&broker, &root, "updates", 10 * round..10 * (round + 1));
        edit(&mut broker);
        broker.restart();
        publish(&broker, &root, "updates", 1000..1001);
        // A group that has lost its member lasts for a moment. The queue must outlast this one.
        broker.client(&root, Version::V5, "witness").subscribe(&["$share/witness/other"]);
        wait_for_groups(&broker, &[(GROUP, 10 * (round + 1))]);
        write_file(&broker, EGRESS, &file);
        broker.set("plugins.enable", [EGRESS]);
        broker.restart();
    }
    kafka.order("up");
    assert_eq!(repeats(&kafka, 30), 0);
}

#[test]
fn a_removed_entry_is_listed_until_its_queue_is_deleted_and_an_empty_queue_goes() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let mut broker =
        Broker::start_with_plugin(BrokerOptions::new(), EGRESS, &(sample(EGRESS, &kafka, &[]) + SECOND_ENTRY));
    publish(&broker, &broker.superuser("root"), "updates", 0..100);
    write_file(&broker, EGRESS, "");
    broker.restart();
    wait_for_groups(&broker, &[(GROUP, 100)]);
    let problem = wait_for_problem(&broker, GROUP);
    assert!(problem.contains("100 messages"), "{problem}");
    assert!(broker.run(&["--config", "ciqadamq.toml", "groups", "delete", GROUP]).status.success());
    wait_for_groups(&broker, &[]);
    wait_for_problems_to_end(&broker);
}

#[test]
fn a_misspelt_key_that_turns_off_an_idle_entry_is_listed_until_it_is_corrected() {
    let kafka = Kafka::start();
    let typos = [("enable = true", "enabled = true"), ("#max_messages", "remote.max_messages")];
    let mut broker = start(BrokerOptions::new(), EGRESS, &kafka, &typos);
    let problem = wait_for_problem(&broker, "bridges[0].enabled");
    assert!(problem.contains("bridges[0].entries[0].remote.max_messages"), "{problem}");
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[("durable = true", "durable = true\nremote.qos = 1")]));
    broker.restart();
    publish(&broker, &broker.superuser("root"), "updates", 0..1);
    kafka.read(1);
    wait_for_problems_to_end(&broker);
}

#[test]
fn the_last_message_that_expires_in_a_closed_queue_is_listed() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let options = BrokerOptions::new().set("mqtt.message_expiry_secs", 5);
    let mut broker = start(options, EGRESS, &kafka, &[("durable = true", "durable = false")]);
    write_file(&broker, EGRESS, "");
    publish(&broker, &broker.superuser("root"), "updates", 0..1);
    broker.kill9();
    broker.start_again();
    wait_for_problem(&broker, "has discarded 1 message");
}

#[test]
fn an_edited_entry_writes_its_waiting_messages_first_and_once() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let mut broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    publish(&broker, &root, "updates", 0..100);
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[WIDENED]));
    broker.restart();
    publish(&broker, &root, "updates", 100..150);
    publish(&broker, &root, "updates/new", 150..200);
    broker.restart();
    kafka.order("up");
    assert_eq!(repeats(&kafka, 200), 0);
    wait_for_groups(&broker, &[("kafka+to_kafka/updates/#", 0)]);

    kafka.order("down");
    publish(&broker, &root, "updates", 200..300);
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[WIDENED, ("\"to_kafka\"", "'archive'")]));
    broker.restart();
    kafka.order("up");
    repeats(&kafka, 300);
    wait_for_groups(&broker, &[("kafka+archive/updates/#", 0)]);
}

#[test]
fn an_entry_with_a_narrower_filter_does_not_take_over_the_waiting_messages() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let mut broker = start(BrokerOptions::new(), EGRESS, &kafka, &[WIDENED]);
    publish(&broker, &broker.superuser("root"), "updates/private", 0..10);
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[]));
    broker.restart();
    wait_for_groups(&broker, &[(GROUP, 0), ("kafka+to_kafka/updates/#", 10)]);
    let problem = wait_for_problem(&broker, "kafka+to_kafka/updates/#");
    assert!(problem.contains("removed from its bridge"), "{problem}");
}

#[test]
fn an_entry_whose_group_is_deleted_gets_a_new_one() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    publish(&broker, &root, "updates", 1000..1010);
    assert!(broker.run(&["--config", "ciqadamq.toml", "groups", "delete", GROUP]).status.success());
    wait_for_groups(&broker, &[(GROUP, 0)]);
    publish(&broker, &root, "updates", 0..10);
    kafka.order("up");
    wait_for_count(&broker, "records", 10);
    repeats(&kafka, 10);
}

#[test]
fn version_6_leaves_the_queue_of_a_removed_entry_as_it_is() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let mut broker = start(BrokerOptions::new().set("cluster.version_max", 6), EGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    publish(&broker, &root, "updates", 0..10);
    write_file(&broker, EGRESS, "");
    broker.restart();
    publish(&broker, &root, "updates", 10..20);
    wait_for_groups(&broker, &[(GROUP, 20)]);
    write_file(&broker, EGRESS, &sample(EGRESS, &kafka, &[]));
    broker.restart();
    kafka.order("up");
    repeats(&kafka, 20);
}

#[test]
fn nodes_that_get_an_edited_file_in_turn_lose_nothing() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let cluster = start_cluster(&BrokerOptions::new(), &[(EGRESS, sample(EGRESS, &kafka, &[]))]);
    roll_out_a_wider_filter(cluster, kafka);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_is_replaced_on_nodes_that_get_an_edited_file_in_turn() {
    let mut kafka = Kafka::start();
    kafka.order("down");
    let options = BrokerOptions::new().set("plugins.dir", ".").set("plugins.enable", [EGRESS]);
    let mut cluster = Cluster::prepare(3, |_| options.clone());
    for n in cluster.ids() {
        fs::write(cluster[n].dir().join(format!("{EGRESS}.toml")), sample(EGRESS, &kafka, &[])).unwrap();
        cluster[n].binary = Some(Release::V2_8.binary());
        cluster[n].spawn();
    }
    cluster.wait_ready();
    roll_out_a_wider_filter(cluster, kafka);
}

/// Kafka is down until all nodes run this binary with the new file.
fn roll_out_a_wider_filter(mut cluster: Cluster, mut kafka: Kafka) {
    let root = cluster[1].superuser("root");
    for n in cluster.ids() {
        let first = 10 * usize::from(n - 1);
        publish(&cluster[n], &root, "updates", first..first + 10);
        fs::write(cluster[n].dir().join(format!("{EGRESS}.toml")), sample(EGRESS, &kafka, &[WIDENED])).unwrap();
        cluster[n].binary = None;
        cluster[n].restart();
    }
    wait_for_groups(&cluster[1], &[(GROUP, 0), ("kafka+to_kafka/updates/#", 0)]);
    kafka.order("up");
    repeats(&kafka, 30);
    wait_for_groups(&cluster[1], &[("kafka+to_kafka/updates/#", 0)]);
}
