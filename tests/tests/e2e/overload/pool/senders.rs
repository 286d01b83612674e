//! Slow and faulty senders take nobody's turn for long, and nobody waits for a receiver.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::amqp::{Login, Message, method};
use ciqadamq_tests::mqtt::reason::NO_MATCHING_SUBSCRIBERS;
use ciqadamq_tests::mqtt::{Publish, kind};
use ciqadamq_tests::rabbitmq::{Management, import_admin};
use ciqadamq_tests::{Host, Outcome, Rest, Version, eventually};
use serde_json::json;

use super::archive::payload;
use super::chat::OnDrop;
use super::requests::{Connection, Framing, batch};
use super::site::{Limit, Site};

/// Six such bodies fill the room for large uploads on a node of 256 MiB.
const LARGE_BYTES: usize = 4_000_000;
const WAITING: &str = "ciqadamq_memory_pool_waiting";
const REFUSALS: &str = "ciqadamq_memory_pool_refusals_total";
const USED: &str = "ciqadamq_memory_pool_used_bytes";

fn site() -> Site {
    Site::single(256, Limit::Configured)
}

fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn open(site: &Site) -> Connection {
    Connection::open(&site.node(0).rest).unwrap()
}

#[track_caller]
fn wait_for_use(site: &Site, bytes: usize) {
    eventually("the pool has the permits", || (site.metric(USED) >= bytes as f64).then_some(()));
}

#[test]
fn a_body_that_stops_trickles_or_never_comes_gives_way_to_a_request_that_waits() {
    let site = site();
    for (sent_bytes, trickles) in [(0, false), (LARGE_BYTES - 1, false), (0, true)] {
        let refusals = site.metric(REFUSALS);
        let mut senders = [(); 6].map(|()| open(&site));
        for sender in &mut senders {
            sender.begin(Some(LARGE_BYTES)).unwrap();
            sender.send(&vec![b' '; sent_bytes]).unwrap();
        }
        wait_for_use(&site, 6 * LARGE_BYTES);

        thread::scope(|scope| {
            let honest = scope.spawn(|| open(&site).publish(&batch(&ids(1), LARGE_BYTES), Framing::Length).unwrap());
            eventually("the honest request has its response", || {
                // The broker may have closed the connection.
                senders.iter_mut().filter(|_| trickles).for_each(|sender| drop(sender.send(b" ")));
                honest.is_finished().then_some(())
            });
            assert_eq!(honest.join().unwrap().status, 200);
        });
        assert!(site.metric(REFUSALS) > refusals && site.node(0).log().contains("arrived too slowly"));
        drop(senders);
        eventually("the pool is empty", || (site.metric(USED) == 0.0).then_some(()));
    }
}

#[test]
fn a_body_that_has_stopped_gets_408_and_delays_no_phone() {
    let site = site();
    let mut senders = [(); 6].map(|()| open(&site));
    senders.iter_mut().for_each(|sender| sender.begin(Some(LARGE_BYTES)).unwrap());
    wait_for_use(&site, 6 * LARGE_BYTES);
    let photo = Publish::new("bulk/photo", payload("photo", 1_000_000), 1);
    assert_eq!(site.backend("phone").publish(&photo), Outcome::Acked(NO_MATCHING_SUBSCRIBERS));
    assert_eq!(site.metric("ciqadamq_memory_pool_waits_total"), 0.0);
    assert_eq!(senders[0].response().unwrap().status, 408);
}

#[test]
fn a_takeover_publishes_the_picture_that_waits_for_the_pool() {
    let host = Host::build();
    let site = Site::start(1, 256, Limit::Configured, |options| host.run(options));
    site.connect(0, &site.root.connect(Version::V5, "archive").persistent(3600)).subscribe(&["bulk/#"]);
    let [mut viewer, mut camera, mut phone] = ["viewer", "camera", "phone"].map(|name| site.backend(name));
    viewer.subscribe(&["pictures"]);

    // These two take the pool in turn, so the picture still waits when the takeover has been committed.
    host.set_sync_delay(Duration::from_secs(2));
    let mut tablet = site.backend("tablet");
    phone.send_publish(&Publish::new("bulk/video", payload("video", 9_000_000), 1));
    wait_for_use(&site, 17_000_000);
    tablet.send_publish(&Publish::new("bulk/video", payload("video", 9_000_000), 1));
    camera.send_publish(&Publish::new("pictures", payload("picture", 10_000_000), 0));
    eventually("two messages wait", || (site.metric(WAITING) == 2.0).then_some(()));
    let _successor = site.backend("camera");
    assert_eq!(viewer.message().topic, "pictures");
}

#[test]
fn a_body_may_pause_while_nobody_waits_and_a_wrong_token_reserves_nothing() {
    let site = site();
    let stranger = Rest::new(site.node(0).rest.addr, "a-token-that-this-broker-does-not-know".into());
    let mut stranger = Connection::open(&stranger).unwrap();
    stranger.begin(Some(LARGE_BYTES)).unwrap();
    assert_eq!(stranger.response().unwrap().status, 401);
    assert_eq!(site.metric(USED), 0.0);

    let (mut sender, body) = (open(&site), batch(&ids(1), 1_000_000));
    sender.begin(Some(body.len())).unwrap();
    sender.send(&body[..1000]).unwrap();
    wait_for_use(&site, body.len());
    thread::sleep(Duration::from_secs(2));
    sender.send(&body[1000..]).unwrap();
    assert_eq!(sender.response().unwrap().status, 200);
}

#[test]
fn while_the_disk_holds_the_pool_large_requests_get_503_and_small_ones_are_read() {
    let host = Host::build();
    let site = Site::start(1, 256, Limit::Configured, |options| host.run(options));
    let archive = site.root.connect(Version::V5, "archive").persistent(3600);
    site.connect(0, &archive).subscribe(&["bulk/#"]);
    import_admin(site.node(0));

    host.set_sync_delay(Duration::MAX);
    let mut phone = site.backend("phone");
    let id = phone.send_publish(&Publish::new("bulk/video", payload("video", 15_000_000), 1));
    wait_for_use(&site, 25_000_000);
    thread::scope(|scope| {
        let over_rest = [Framing::Length, Framing::Chunks].map(|framing| {
            let mut sender = open(&site);
            scope.spawn(move || sender.publish(&batch(&ids(1), 1_000_000), framing).unwrap())
        });
        let managed =
            scope.spawn(|| Management(site.management[0]).call("POST", "definitions", &json!("x".repeat(1_000_000))));
        eventually("three requests wait", || (site.metric(WAITING) == 3.0).then_some(()));

        // These have no persistent subscriber, so they need no disk.
        let texts = json!({"messages": vec![json!({"topic": "texts", "payload": "x".repeat(1000)}); 100]}).to_string();
        for framing in [Framing::Length, Framing::Chunks] {
            assert_eq!(open(&site).publish(texts.as_bytes(), framing).unwrap().status, 200);
        }
        assert_eq!(site.metric(WAITING), 3.0);

        for response in over_rest.map(|request| request.join().unwrap()) {
            assert!(response.status == 503 && response.head.contains("retry-after: "), "{response:?}");
            assert!(response.body.contains("had no effect"), "{response:?}");
        }
        let response = managed.join().unwrap();
        assert!(response.status == 503 && response.header("retry-after").is_some(), "{}", response.text());
    });
    assert!(site.node(0).log().contains("request refused by the memory pool"));
    host.set_sync_delay(Duration::ZERO);
    assert_eq!(phone.finish_publish(1, id), Outcome::Acked(0));
}

#[test]
fn a_slow_amqp_body_loses_its_permit_but_not_its_connection() {
    let site = site();
    let mut receiver = site.backend("receiver");
    receiver.subscribe(&["bulk/#"]);
    let mut slow = Login::from(&site.root).connect(site.amqp[0]).unwrap();
    let video = payload("video", 15_000_000);
    let frames = slow.publish_frames(&Message::new("bulk.video", &video), [false; 2]);
    slow.send(&frames[..4].concat());
    wait_for_use(&site, 15_000_000);

    let mut quick = Login::from(&site.root).connect(site.amqp[0]).unwrap();
    quick.send_publish(&Message::new("bulk.quick", payload("quick", 14_000_000)), false);
    assert_eq!(receiver.message().topic, "bulk/quick");
    assert!(site.metric("ciqadamq_memory_pool_waits_total") > 0.0);

    slow.send(&frames[4..].concat());
    assert!(receiver.message().payload == video.as_bytes());
    assert!(slow.arrived(&[method::CONNECTION_BLOCKED]).is_none());
}

#[test]
fn an_amqp_body_that_has_lost_its_permit_does_not_bring_its_rest_without_one() {
    let host = Host::build();
    let site = Site::start(1, 256, Limit::Configured, |options| host.run(options));
    let mut archive = site.connect(0, &site.root.connect(Version::V5, "archive").persistent(3600));
    archive.subscribe(&["bulk/#"]);
    let [mut paused, mut quick] = [(); 2].map(|()| Login::from(&site.root).connect(site.amqp[0]).unwrap());
    let mut phone = site.backend("phone");
    let video = payload("video", 15_000_000);
    let frames = paused.publish_frames(&Message::new("bulk.paused", &video), [false; 2]);
    paused.send(&frames[..4].concat());
    wait_for_use(&site, 15_000_000);

    // The phone's video holds the part for complete messages, so the quick body keeps the permit of its upload.
    host.set_sync_delay(Duration::MAX);
    phone.send_publish(&Publish::new("bulk/phone", &video, 1));
    wait_for_use(&site, 40_000_000);
    quick.send_publish(&Message::new("bulk.quick", &video), false);
    eventually("the quick message waits", || (site.metric(WAITING) == 1.0).then_some(()));
    thread::scope(|scope| {
        scope.spawn(|| paused.send(&frames[4..].concat()));
        let _disk = OnDrop(|| host.set_sync_delay(Duration::ZERO));
        eventually("the paused body waits", || (site.metric(WAITING) == 2.0).then_some(()));
        let buffered_bytes = site.metric("ciqadamq_buffered_bytes");
        assert!(buffered_bytes < 5e6, "{buffered_bytes}");
    });
    assert_eq!([(); 3].map(|()| archive.message().topic), ["bulk/phone", "bulk/quick", "bulk/paused"]);
}

#[test]
fn two_channels_may_interleave_bodies_that_each_need_the_whole_pool() {
    let site = site();
    let mut receiver = site.backend("receiver");
    receiver.subscribe(&["bulk/#"]);
    let mut backend = Login::from(&site.root).connect(site.amqp[0]).unwrap();
    let first = backend.publish_frames(&Message::new("bulk.first", payload("first", 14_000_000)), [false; 2]);
    backend.channel = backend.open_channel().unwrap();
    let second = backend.publish_frames(&Message::new("bulk.second", payload("second", 13_000_000)), [false; 2]);
    for (at, frame) in first.iter().enumerate() {
        backend.send(frame);
        second.get(at).inspect(|frame| backend.send(frame));
    }
    assert_eq!([receiver.message().topic, receiver.message().topic], ["bulk/second", "bulk/first"]);
    eventually("the pool is empty", || (site.metric(USED) == 0.0).then_some(()));
}

#[test]
fn a_worker_that_publishes_before_it_acknowledges_makes_progress_with_a_full_pool() {
    const JOBS: usize = 12;
    let site = site();
    let login = site.root.connect(Version::V5, "worker").persistent(3600).receive_maximum(1).keep_alive(0);
    let mut worker = site.connect(0, &login);
    worker.auto_ack = false;
    worker.subscribe(&["bulk/rest"]);
    // This receiver reads nothing, and its messages hold no permit.
    let mut sleeper = site.connect(0, &site.root.connect(Version::V5, "sleeper").persistent(3600).keep_alive(0));
    sleeper.subscribe(&["bulk/#"]);

    thread::scope(|scope| {
        for _ in 0..JOBS {
            let mut sender = open(&site);
            let mut post = move || sender.publish(&batch(&ids(1), LARGE_BYTES), Framing::Length).unwrap();
            scope.spawn(move || assert_eq!(post().status, 200));
        }
        for _ in 0..JOBS {
            let job = worker.message();
            assert_eq!(worker.publish(&Publish::new("bulk/results", &job.payload, 1)), Outcome::Acked(0));
            worker.ack(kind::PUBACK, job.packet_id.unwrap());
        }
    });
    assert!(site.metric("ciqadamq_memory_pool_waits_total") > 0.0);
}
