//! A backup is restored after its clients have gone on with their QoS 2 exchanges.

use std::collections::BTreeSet;
use std::fs;

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Broker, Client, Version, WAIT};

const INBOX: &str = "chat/ann/inbox";

/// The receiver of MQTT 5.0 §4.3.3: it takes a message at its PUBLISH, and discards any other with that identifier until the
/// PUBREL.
#[derive(Default)]
struct Phone {
    held: BTreeSet<u16>,
    texts: Vec<String>,
}

impl Phone {
    /// Handles packets until this many PUBLISH packets have arrived.
    fn receive(&mut self, client: &mut Client, mut count: usize) {
        client.auto_ack = false;
        while count > 0 {
            match client.next(WAIT) {
                Event::Packet(Packet::Publish(message)) => {
                    let id = message.packet_id.unwrap();
                    if self.held.insert(id) {
                        self.texts.push(message.text());
                    }
                    client.ack(kind::PUBREC, id);
                    count -= 1;
                }
                Event::Packet(Packet::Ack { kind: kind::PUBREL, id, .. }) => {
                    self.held.remove(&id);
                    client.ack(kind::PUBCOMP, id);
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Restores the file `saved` of `old` on a new broker.
fn restore(old: Broker) -> Broker {
    let new = Broker::start_default();
    fs::copy(old.dir().join("saved"), new.dir().join("saved")).unwrap();
    new.cli("restore saved", 0);
    new
}

#[test]
fn a_new_message_reaches_a_phone_that_holds_its_identifier_from_after_the_backup() {
    let old = Broker::start_default();
    let (root, ann) = (old.superuser("root"), old.user("ann"));
    let connects = Version::COMMON.map(|version| ann.connect(version, &format!("{version:?}")).persistent(600));
    let mut clients = connects.each_ref().map(|connect| old.connect(connect).accepted().0);
    clients.iter_mut().for_each(|client| assert_eq!(client.try_subscribe(&[(INBOX, 2)]), [2]));
    old.cli("backup saved", 0);
    old.client(&root, Version::V5, "backend").publish_ok(INBOX, "before", 2);
    let phones = clients.map(|mut client| {
        let mut phone = Phone::default();
        phone.receive(&mut client, 1);
        phone
    });

    let new = restore(old);
    let mut backend = new.client(&root, Version::V5, "backend");
    backend.publish_ok(INBOX, "after", 2);
    for (connect, mut phone) in connects.iter().zip(phones) {
        let (mut client, connack) = new.connect(connect).accepted();
        assert!(connack.session_present);
        phone.receive(&mut client, 1);
        assert_eq!(phone.texts, ["before", "after"]);
        // The exchange ends as usual.
        for id in phone.held {
            client.expect_ack(kind::PUBREL, id);
            client.ack(kind::PUBCOMP, id);
        }
        assert!(client.ping());
    }
}

#[test]
fn rumqttc_loses_only_one_connection_to_the_release_of_an_identifier_that_it_does_not_hold() {
    use rumqttc::{Event, MqttOptions, Packet};
    let old = Broker::start_default();
    let (root, ann) = (old.superuser("root"), old.user("ann"));
    let mut first = old.connect(&ann.connect(Version::V311, "phone").persistent(600)).accepted().0;
    assert_eq!(first.try_subscribe(&[(INBOX, 2)]), [2]);
    old.cli("backup saved", 0);

    let new = restore(old);
    let mut options = MqttOptions::new("phone", "127.0.0.1", new.tcp.port());
    options.set_credentials(&ann.username, &ann.password).set_clean_session(false);
    let (_client, mut events) = rumqttc::Client::new(options, 10);
    let mut backend = new.client(&root, Version::V5, "backend");
    let (mut texts, mut errors) = (Vec::new(), 0);
    for text in ["one", "two", "three"] {
        backend.publish_ok(INBOX, text, 2);
        loop {
            match events.recv_timeout(WAIT).unwrap() {
                Ok(Event::Incoming(Packet::Publish(message))) => texts.push(message.payload),
                Ok(Event::Outgoing(rumqttc::Outgoing::PubComp(_))) => break,
                Ok(_) => {}
                Err(error) => {
                    errors += 1;
                    assert_eq!(errors, 1, "{error}");
                    new.rest.wait_offline("phone");
                }
            }
        }
    }
    assert_eq!(texts, ["one", "two", "three"]);
}

#[test]
fn a_text_that_repeats_an_exchange_of_the_backup_is_new_unless_it_has_the_dup_flag() {
    let old = Broker::start_default();
    let root = old.superuser("root");
    let connect = old.user("ann").connect(Version::V5, "phone").persistent(600);
    let [ok, unconfirmed] = ["ok", "unconfirmed"].map(|text| Publish::new("chatsync", text, 2));
    let mut phone = old.connect(&connect).accepted().0;
    phone.publish_and_hold(&ok, 1);
    phone.publish_and_hold(&unconfirmed, 2);
    old.cli("backup saved", 0);
    phone.release(1);

    let new = restore(old);
    let mut backend = new.client(&root, Version::V5, "backend");
    backend.subscribe(&["chatsync"]);
    let mut phone = new.connect(&connect).accepted().0;
    phone.publish_and_hold(&Publish { dup: true, ..unconfirmed }, 2);
    phone.publish_and_hold(&ok, 1);
    [1, 2].into_iter().for_each(|id| phone.release(id));
    phone.publish_ok("chatsync", "end", 1);
    backend.expect("chatsync", "ok");
    backend.expect("chatsync", "end");
}
