//! The memory alarm stops texts only if stored data may have raised it.

use ciqadamq_tests::amqp::{Login, Message, method};
use ciqadamq_tests::mqtt::{self, Publish, kind};
use ciqadamq_tests::{Host, Version, eventually};

use super::MIB;
use super::archive::payload;
use super::chat::Chat;
use super::requests::{Connection, Framing, batch};
use super::site::{Limit, Site};

const LIMIT_MIB: u64 = 512;

#[test]
fn while_uploads_explain_the_alarm_texts_go_on_and_only_what_fits_is_read() {
    let host = Host::build();
    let site = Site::start(1, LIMIT_MIB, Limit::Configured, |options| host.run(options));
    let mut chat = Chat::start(&site);
    let mut backend = Login::from(&site.root).connect(site.amqp[0]).unwrap();
    backend.select_confirms().unwrap();

    // These uploads take 5 % of the memory, which is less than the shedding leaves.
    let upload = mqtt::publish(Version::V5, &Publish::new("bulk/photo", payload("photo", 2_700_000), 1), 1);
    let (most, rest) = upload.split_at(upload.len() - 1);
    let mut senders: Vec<_> = (0..10).map(|number| site.backend(&format!("sender-{number}"))).collect();
    senders.iter_mut().for_each(|sender| sender.send(most));
    eventually("the node has the uploads", || (site.metric("ciqadamq_buffered_bytes") > 26e6).then_some(()));
    host.set_resident_bytes(Some((LIMIT_MIB * MIB / 100 * 91) as i64));
    eventually("the alarm starts", || (site.metric("ciqadamq_memory_alarm") == 1.0).then_some(()));

    chat.send_text();
    let mut api = Connection::open(&site.node(0).rest).unwrap();
    assert_eq!(api.publish(&batch(&["photo".into()], 1_000_000), Framing::Length).unwrap().status, 200);
    let reason = site.node(0).rest.get("/ready").json()["reasons"]["memory-alarm"].to_string();
    assert!(reason.contains("large messages wait"), "{reason}");

    // The free memory is too little for this message.
    let frames = backend.publish_frames(&Message::new("bulk.video", payload("video", 15_000_000)), [false; 2]);
    backend.send(&frames[..2].concat());
    backend.wait_for(&[method::CONNECTION_BLOCKED]).unwrap();
    senders[0].send(rest);
    assert!(senders[0].expect_ack(kind::PUBACK, 1) < 0x80);

    // Without the uploads, only the store can explain the same reading.
    drop(senders);
    let text = serde_json::json!({"topic": "texts", "payload": "hello"});
    eventually("texts are refused", || (site.node(0).rest.post("/api/v1/publish", &text).status == 503).then_some(()));
    let refusal = api.publish(&batch(&["photo".into()], 1_000_000), Framing::Length).unwrap();
    assert!(refusal.status == 503 && refusal.body.contains("short of memory"), "{refusal:?}");

    host.set_resident_bytes(None);
    backend.wait_for(&[method::CONNECTION_UNBLOCKED]).unwrap();
    backend.send(&frames[2..].concat());
    backend.wait_for(&[method::BASIC_ACK]).unwrap();
    chat.send_text();
}
