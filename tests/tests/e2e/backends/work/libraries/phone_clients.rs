//! A phone gets a repeated publish once, and learns of a loss. paho speaks MQTT 3.1.1 here, and MQTT.js speaks MQTT 5.

use super::*;

#[test]
fn paho_repeated_publish_gives_one_message_and_one_push_event() {
    repeated_publish_gives_one_message_and_one_push_event(Library::Paho);
}

#[test]
fn mqtt_js_repeated_publish_gives_one_message_and_one_push_event() {
    repeated_publish_gives_one_message_and_one_push_event(Library::MqttJs);
}

#[test]
fn paho_phone_gets_a_new_epoch_after_a_purge_and_an_overflow() {
    phone_gets_a_new_epoch_after_a_purge_and_an_overflow(Library::Paho);
}

#[test]
fn mqtt_js_phone_gets_a_new_epoch_after_a_purge_and_an_overflow() {
    phone_gets_a_new_epoch_after_a_purge_and_an_overflow(Library::MqttJs);
}

fn repeated_publish_gives_one_message_and_one_push_event(library: Library) {
    let site = Site::start(library);
    visit(&site);
    let mut pusher = site.broker.resume_session(&site.backend, "pusher");
    pusher.subscribe(&["$share/push/$events/offline/+"]);
    site.send("ann", 2);
    let sent = letters("ann", 0..2);
    assert_eq!(site.worker(&[("HANG_AT", "1")]).line(), sent[0]);
    let mut next = site.worker(&[]);
    assert_eq!(sent, [next.line(), next.line()]);

    let (mut phone, _) = start_phone(&site);
    for letter in sent {
        assert_eq!(pusher.message().event("offline")["payload"], letter);
        assert_eq!(phone.line(), format!("{INBOX} {letter}"));
    }
    assert_eq!(site.broker.rest.metric(DUPLICATES, &[]), 1.0);
}

fn phone_gets_a_new_epoch_after_a_purge_and_an_overflow(library: Library) {
    let site = Site::on(Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 5)), library);
    let mut backend = site.broker.clean_client(&site.backend, "backend");
    let first = visit(&site);
    backend.publish_ok(INBOX, "kept", 1);
    assert_eq!(visit(&site), first);

    backend.publish_ok(INBOX, "purged", 1);
    assert_eq!(site.broker.rest.delete("/api/v1/sessions/phone/messages").status, 200);
    let after_purge = visit(&site);
    assert_ne!(after_purge, first);

    backend.publish_burst(vec![Publish::new(INBOX, "one of too many", 1); 10]);
    assert!(![first, after_purge].contains(&visit(&site)));
}

/// Returns the phone and its epoch, which comes before any message.
#[track_caller]
fn start_phone(site: &Site) -> (Script, String) {
    let mut phone = Script::start(&mut site.program("phone", &site.bob));
    let line = phone.line();
    assert!(line.starts_with(EPOCH), "{line}");
    (phone, line)
}

/// The phone connects, reads its epoch, and goes offline.
#[track_caller]
fn visit(site: &Site) -> String {
    let (phone, epoch) = start_phone(site);
    drop(phone);
    site.broker.rest.wait_offline("phone");
    epoch
}
