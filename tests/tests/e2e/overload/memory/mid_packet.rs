//! Whatever happens to a stored message while it is being sent, its receiver gets all of it or a closed connection.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::thread;

use ciqadamq_tests::amqp::{self, Native, Queue, method};
use ciqadamq_tests::mqtt::{Event, Publish};
use ciqadamq_tests::{
    Broker, BrokerOptions, Client, Cluster, Connect, DiskError, Host, Link, Role, Version, WAIT, eventually,
    eventually_within,
};

use super::{clean, connect, options, persistent, picture, subscriber};

const BYTES: usize = 1_000_000;
const END_OF_VIDEO: &str = "the end of the video";
const BALLAST: &str = "a message in the same file";

#[test]
fn a_purge_leaves_the_message_to_its_receivers_and_then_frees_its_file() {
    let mut site = Site::start(options(), ("mqtt.checkpoint_bytes", 65_536));
    site.remove_video();
    // Once the persistent session is done, only their bookmarks keep the video for the others.
    let mut phone = site.phones.pop().unwrap();
    assert!(phone.message().payload == video() && phone.ping());
    checkpoint(&site.node.broker, &mut connect(&site.node, &clean(&site.node, "backend")));
    let node = site.expect_video();
    wait_until_no_file_has(&node.broker, END_OF_VIDEO);
}

#[test]
fn a_compaction_moves_the_message_under_its_receivers() {
    let site = Site::start(options(), ("mqtt.erase_within_secs", 2));
    assert_eq!(find(&site.node.broker, BALLAST).unwrap().0, wait_for_file(&site.node.broker).0);
    connect(&site.node, &clean(&site.node, "backend")).publish_burst([Publish::new("ballast", "", 1).retained()]);
    wait_until_no_file_has(&site.node.broker, BALLAST);
    site.expect_video();
}

#[test]
fn an_erasure_closes_the_connections_that_outlast_it() {
    let site = Site::start(options(), ("mqtt.erase_within_secs", 2));
    site.remove_video();
    // A purge spares a message in flight.
    assert_eq!(site.node.broker.rest.delete("/api/v1/sessions/phone").status, 204);
    wait_until_no_file_has(&site.node.broker, END_OF_VIDEO);
    site.expect_closed();
}

#[test]
fn a_damaged_byte_closes_the_connections_of_a_single_node() {
    let site = Site::start(options(), ("mqtt.checkpoint_bytes", 65_536));
    damage(&site.node.broker);
    let node = site.expect_closed();
    eventually("the damage is reported", || node.broker.rest.get("/ready").text().contains("damage").then_some(()));
}

#[test]
fn a_disk_that_fails_for_a_moment_only_delays_the_message() {
    let host = Host::build();
    let site = Site::start(host.run(options()), ("mqtt.checkpoint_bytes", 65_536));
    let (path, offset) = wait_for_file(&site.node.broker);
    let write = |bytes: &[u8]| File::options().write(true).open(&path)?.write_all_at(bytes, offset as u64);
    host.set_disk_error(Some(DiskError::Reads));
    // A wrong byte keeps the kernel's cache from hiding the disk.
    write(b"X").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            eventually("reads fail", || (host.failed_calls() >= 8).then_some(()));
            write(END_OF_VIDEO.as_bytes()).unwrap();
            host.set_disk_error(None);
        });
        site.expect_video();
    });
}

#[test]
fn a_cluster_repairs_a_damaged_byte_and_a_snapshot_closes_the_connection() {
    let cluster = Cluster::start_lean(3, |_| options().set("mqtt.checkpoint_bytes", 65_536));
    let [leader, follower, _] = cluster.by_role(Role::Leader);
    let root = cluster[leader].superuser("root");
    let login = |name| root.connect(Version::V5, name).keep_alive(0).persistent(600);
    let (mut backend, _) = cluster[leader].connect_when_available(&login("backend"));
    let [mut first, mut second] = ["first", "second"].map(|name| {
        let (mut phone, _) = cluster[follower].connect_when_available(&login(name));
        phone.subscribe(&["video"]);
        phone
    });
    backend.publish_burst([Publish::new("video", video(), 1)]);
    wait_until_begun(&cluster[follower], 2);
    checkpoint(&cluster[follower], &mut backend);
    damage(&cluster[follower]);
    assert!(first.message_within(4 * WAIT).unwrap().payload == video());

    cluster.stop(follower);
    backend.publish_burst([Publish::new("filler", "during the pause", 1).retained()]);
    (0..12).for_each(|_| checkpoint(&cluster[leader], &mut backend));
    cluster.wait_log_purged(leader, "during the pause");
    cluster.resume(follower);
    eventually_within(4 * WAIT, "a snapshot is installed", || {
        cluster[follower].log().contains("installed a snapshot of the sessions").then_some(())
    });
    assert!(matches!(second.next(WAIT), Event::Closed));
    assert!(cluster[follower].connect_when_available(&login("second")).0.message().payload == video());
}

/// A node whose receivers have all stopped in the middle of a video that is in a file.
struct Site {
    node: Native,
    phones: Vec<Client>,
    consumer: amqp::Client,
}

impl Site {
    /// The setting applies from a restart on, and must cause a checkpoint. That puts both messages into one file.
    fn start(options: BrokerOptions, (key, value): (&str, i64)) -> Self {
        let mut node = Native::start(options);
        node.backend().declare_bound(&Queue::durable("videos"), &["video"]);
        subscriber(&node, &persistent(&node, "phone"), "video").disconnect();
        let messages = [Publish::new("ballast", BALLAST, 1), Publish::new("video", video(), 1)];
        connect(&node, &clean(&node, "backend")).publish_burst(messages.map(Publish::retained));
        node.broker.set(key, value);
        node.broker.restart();
        eventually("the node takes a checkpoint", || (checkpoints(&node.broker) > 0.0).then_some(()));

        let [_, link] = Link::both();
        let browser = subscriber(&node, &Connect { link, ..clean(&node, "browser") }, "video");
        let phones = vec![browser, connect(&node, &persistent(&node, "phone"))];
        // With no-ack, the store releases its copy before it is written.
        let mut consumer = node.backend();
        consumer.consume_with("videos", "", [true, false]).unwrap();
        wait_until_begun(&node.broker, 3);
        Self { node, phones, consumer }
    }

    fn remove_video(&self) {
        assert_eq!(self.node.broker.rest.delete("/api/v1/sessions/phone/messages").status, 200);
        self.node.backend().delete("videos").unwrap();
        let cleared = ["video", "ballast"].map(|topic| Publish::new(topic, "", 1).retained());
        connect(&self.node, &clean(&self.node, "backend")).publish_burst(cleared);
    }

    fn expect_video(mut self) -> Native {
        assert!(self.phones.iter_mut().all(|phone| phone.message().payload == video() && phone.ping()));
        assert!(self.consumer.delivery().message.body == video());
        self.node
    }

    fn expect_closed(mut self) -> Native {
        assert!(self.phones.iter_mut().all(|phone| matches!(phone.next(2 * WAIT), Event::Closed)));
        assert!(self.consumer.wait_for(&[method::BASIC_DELIVER]).is_err());
        self.node
    }
}

fn video() -> Vec<u8> {
    [picture(BYTES), END_OF_VIDEO.into()].concat()
}

fn wait_until_begun(node: &Broker, receivers: u8) {
    let sent = || node.rest.metric("ciqadamq_delivery_direct_total", &[]);
    eventually("all receivers are being written to", || (sent() >= receivers.into()).then_some(()));
}

fn checkpoints(node: &Broker) -> f64 {
    node.rest.metric("ciqadamq_session_store_checkpoints_total", &[])
}

fn checkpoint(node: &Broker, backend: &mut Client) {
    let before = checkpoints(node);
    backend.publish_burst([picture(BYTES), Vec::new()].map(|filler| Publish::new("filler", filler, 1).retained()));
    eventually("the node takes a checkpoint", || (checkpoints(node) > before).then_some(()));
}

/// The payload file that has this text, and its offset there.
fn find(node: &Broker, text: &str) -> Option<(PathBuf, usize)> {
    let files = fs::read_dir(node.dir().join("data/sessions/raft/payloads")).unwrap().flatten();
    files.map(|file| file.path()).find_map(|path| {
        // The node may have removed the file.
        let offset = fs::read(&path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((path, offset))
    })
}

fn wait_for_file(node: &Broker) -> (PathBuf, usize) {
    eventually("a file has the video", || find(node, END_OF_VIDEO))
}

fn wait_until_no_file_has(node: &Broker, text: &str) {
    eventually_within(4 * WAIT, "the message has left the files", || find(node, text).is_none().then_some(()));
}

/// Repeats the write until it is in the current file, which a compaction may be replacing.
fn damage(node: &Broker) {
    wait_for_file(node);
    while let Some((path, offset)) = find(node, END_OF_VIDEO) {
        drop(File::options().write(true).open(path).and_then(|file| file.write_all_at(b"X", offset as u64)));
    }
}
