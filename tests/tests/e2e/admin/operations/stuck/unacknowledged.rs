//! Devices that never acknowledge a message, beside honest ones that look similar.

use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::kind;
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Client, Cluster, Message, Version, eventually, eventually_within,
};

use super::listed;

const PATIENCE: Duration = Duration::from_secs(90);
const INBOX: &str = "chat/ann/inbox";

/// A connection that has read a message, and has not acknowledged it.
struct Reader {
    client: Client,
    message: Message,
}

impl Reader {
    fn new(mut client: Client) -> Self {
        client.auto_ack = false;
        let message = client.message();
        Self { client, message }
    }

    fn resume(node: &Broker, user: &Account, client_id: &str) -> Self {
        Self::new(node.resume_session(user, client_id))
    }

    fn acknowledge(&mut self) {
        self.client.ack(kind::PUBACK, self.message.packet_id.unwrap());
    }

    fn ping(&mut self) {
        assert!(self.client.ping());
    }
}

fn start_cluster() -> Cluster {
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::short_timers());
    cluster.wait_session_voters(&[1, 2]);
    cluster
}

#[test]
fn only_a_running_app_that_never_acknowledges_is_listed_until_it_recovers() {
    let cluster = start_cluster();
    let node = &cluster[2];
    let ann = node.user("ann");
    let root = node.superuser("root");
    for client_id in ["bad-link", "crashing", "deaf", "slow", "suspended"] {
        node.leave_session(&ann, client_id, &[INBOX]);
    }
    node.leave_session(&root, "worker", &[INBOX]);
    let mut tab = node.client(&ann, Version::V311, "deaf-tab");
    tab.subscribe(&[INBOX]);
    let mut backend = node.client(&root, Version::V5, "backend");
    (0..40).for_each(|_| backend.publish_ok(INBOX, "hello", 1));

    let _suspended = Reader::resume(node, &ann, "suspended");
    let mut worker = Reader::resume(node, &root, "worker");
    let mut slow = Reader::resume(node, &ann, "slow");
    let mut slow_since = Instant::now();
    let mut deaf = Reader::resume(node, &ann, "deaf");
    let mut tab = Reader::new(tab);
    let mut half_open = Vec::new();
    let stuck = ["crashing unacknowledged", "deaf unacknowledged", "deaf-tab unacknowledged"];
    eventually_within(PATIENCE, "the other node lists three devices", || {
        let mut bad_link = Reader::resume(node, &ann, "bad-link");
        bad_link.ping();
        half_open.push(bad_link);
        if slow_since.elapsed() > Duration::from_secs(3) {
            slow.acknowledge();
            slow.message = slow.client.message();
            slow_since = Instant::now();
        }
        [&mut worker, &mut slow, &mut deaf, &mut tab].into_iter().for_each(Reader::ping);
        Reader::resume(node, &ann, "crashing").client.cut();
        node.rest.wait_offline("crashing");
        let found = listed(&cluster[1]);
        assert!(found.iter().all(|device| stuck.contains(&device.as_str())), "{found:?}");
        (found == stuck && half_open.len() > 30).then_some(())
    });

    let mut repaired = Reader::resume(&cluster[1], &ann, "crashing");
    repaired.acknowledge();
    tab.acknowledge();
    eventually("two devices have recovered", || (listed(node) == ["deaf unacknowledged"]).then_some(()));
    assert!(node.cli("sessions show deaf", 0).contains("`ciqadamq sessions kick` frees the device"));
    node.cli("sessions kick deaf", 0);
    assert_eq!(node.cli("sessions stuck", 0).trim(), "no stuck devices");
}

#[test]
fn an_outage_and_a_restart_list_no_honest_device() {
    let mut cluster = start_cluster();
    let node = &cluster[1];
    let ann = node.user("ann");
    for client_id in ["deaf", "honest"] {
        node.leave_session(&ann, client_id, &[INBOX]);
    }
    node.client(&node.superuser("root"), Version::V5, "backend").publish_ok(INBOX, "hello", 1);
    let mut honest = Reader::resume(node, &ann, "honest");
    let mut deaf = Reader::resume(node, &ann, "deaf");

    cluster.kill(2);
    // The log cannot record this acknowledgement.
    honest.acknowledge();
    let found = eventually_within(PATIENCE, "a device is listed", || {
        honest.ping();
        deaf.ping();
        Some(listed(&cluster[1])).filter(|found| !found.is_empty())
    });
    assert_eq!(found, ["deaf unacknowledged"]);
    assert!(cluster[1].cli("sessions stuck", 0).contains("node 2 did not report its devices"));

    cluster[2].spawn();
    cluster.wait_ready();
    assert_eq!(listed(&cluster[2]), ["deaf unacknowledged"]);
    deaf.acknowledge();
    eventually("the device has recovered", || listed(&cluster[2]).is_empty().then_some(()));
}
