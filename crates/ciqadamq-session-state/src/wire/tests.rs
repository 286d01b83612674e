use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_core::{Address, ExchangeName, Routing};

use crate::model::{Action, Step, Way};
use crate::*;

const PROCESS: Process = Process { node: 1, boot: 1 };
const HANDLE: Handle = Handle { session: SessionId(1), epoch: Epoch(1) };

fn plain() -> Publication {
    Publication::new(Message {
        topic: "chat/{userid}".into(),
        qos: QoS::AtLeastOnce,
        retain: Retain::No,
        publisher: "backend".into(),
        expiry_secs: 60,
        size: NonZeroU32::MIN,
        content: Blob::default(),
        audience: Audience::All,
        members: Vec::new(),
    })
}

fn from_amqp(exchange: ExchangeName, priority: u8, skips_sessions: bool) -> Publication {
    let routing = Routing { address: Address::new(exchange, "key"), may_enter_mqtt: true, body_bytes: 1 };
    Publication { from_amqp: Some(FromAmqp { routing, expiry_millis: Some(9), priority }), skips_sessions, ..plain() }
}

#[test]
fn a_message_keeps_its_meaning_and_its_class_in_every_version_that_can_carry_it() {
    let users = vec![ListedUser { userid: "ann".into(), is_reached_directly: false, members: Vec::new() }];
    let inbound = Some(Inbound { packet_id: NonZeroU16::MIN, fingerprint: 0 });
    let cases = [
        (1, plain()),
        (1, Publication { inbound, ..plain() }),
        (1, Publication { has_direct_recipients: false, ..plain() }),
        (3, from_amqp(ExchangeName::Default, 0, true)),
        (3, from_amqp(ExchangeName::Mqtt, 2, false)),
        (4, from_amqp(ExchangeName::Named("jobs".into()), 2, true)),
        (6, Publication { users: users.clone(), ..plain() }),
        (6, Publication { users: users.clone(), inbound, ..plain() }),
        (6, Publication { users, ..from_amqp(ExchangeName::Mqtt, 2, false) }),
    ];
    for (first_version, sent) in cases {
        assert_eq!(sent.version(), first_version);
        for version in first_version..=LATEST_VERSION {
            let change = sent.clone().encode(version, Some(HANDLE)).into_change(PROCESS, 1, Identities::default());
            let bytes = Change::encode_all(RaftGroupId(0), version, &[change]).unwrap();
            let change = Change::decode_all(RaftGroupId(0), &bytes).unwrap().remove(0);
            assert_eq!((change.class().is_message, change.class().may_wait), (true, sent.inbound.is_none()));

            let Step::Proposal { action: Action::Publish(Some(HANDLE), got), .. } = change.decode().1 else {
                panic!("{change:?} is no message");
            };
            assert_eq!((got.message, got.inbound, got.users), (&sent.message, sent.inbound, &sent.users[..]));
            assert_eq!(got.reaches_sessions, !sent.skips_sessions);
            assert_eq!(
                got.has_direct_recipients,
                sent.has_direct_recipients || !Feature::RefusalBySoleQueue.is_in(version)
            );
            assert_eq!(got.expiry_millis, sent.from_amqp.as_ref().map(|_| 9));
            match (got.way, &sent.from_amqp) {
                (Way::Topic, None) => {}
                (Way::Key { key, is_direct }, Some(_)) => {
                    assert_eq!((version, key, is_direct), (3, "key", sent.skips_sessions))
                }
                (Way::Exchange { routing, priority }, Some(from)) => {
                    assert_eq!(
                        (routing, priority),
                        (&from.routing, if Feature::Priorities.is_in(version) { from.priority } else { 0 })
                    );
                }
                _ => panic!("{change:?} takes another way"),
            }
        }
    }
}

#[test]
fn each_version_puts_its_own_part_of_the_settings_in_force() {
    let wanted = ClusterSettings {
        work_per_entry: 3,
        event_bytes: 4,
        input_bytes: 5,
        abandoned_after_secs: 6,
        ..ClusterSettings::default()
    };
    let mut state = State::default();
    assert_eq!(state.changes_to(&wanted, 2), []);
    for version in 3..=6 {
        let [change] = &state.changes_to(&wanted, version)[..] else { panic!("version {version} has one part") };
        let (first_version, Step::Configure(part)) = change.decode() else { panic!("{change:?} is no setting") };
        assert_eq!(first_version, version);
        state.data.settings.set(part);
    }
    assert_eq!(state.settings(), &wanted);
}
