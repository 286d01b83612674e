//! Property tests. The seed is fixed unless `PROPTEST_RNG_SEED` is set.

use std::num::NonZeroU32;

use bytes::BytesMut;
use ciqadamq_protocol::*;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use tokio_util::codec::{Decoder, Encoder};

use crate::client::*;
use crate::echo;

/// Valid packets and exchanges. `ID` stands for a Packet Identifier and `DATA` for a payload.
const STEPS: &[&str] = &[
    "31 't' [] DATA",
    "32 'a/b' 01ID [] DATA",
    "40 01ID",
    "34 't' 02ID [] DATA,3c 't' 02ID [],62 02ID",
    "50 02ID",
    "50 02ID,70 02ID",
    "82 03ID [] 'a/+' 01 '#' 02",
    "a2 03ID [] 'a' 'b'",
    "c0",
];

fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let rng_seed = if default.rng_seed == RngSeed::Random { RngSeed::Fixed(1883) } else { default.rng_seed };
    ProptestConfig { rng_seed, failure_persistence: None, ..default }
}

prop_compose! {
    fn conversation()(
        level in select(&LEVELS[..]),
        receive_max in 1..6u16,
        max_packet_size in 1..300u32,
        steps in vec((select(STEPS), 0..4u8, 0..200usize), 0..40),
    ) -> Vec<u8> {
        let limits = format!("21 {receive_max:04x} 27 {max_packet_size:08x}");
        let mut bytes = connect(level, if level == V5 { &limits } else { "" });
        for (step, id, len) in steps {
            let step = step.replace("ID", &format!("{id:02x}")).replace("DATA", &"aa".repeat(len));
            bytes.extend(step.split(',').flat_map(|words| packet_for(level, words)));
        }
        bytes
    }
}

fn text() -> impl Strategy<Value = ByteString> {
    "[a-z/ä€\u{feff}]{1,40}".prop_map(ByteString::from)
}

prop_compose! {
    fn v5_message()(
        (qos, packet_id, dup, retain) in (0..3u8, 1..=u16::MAX, any::<bool>(), any::<bool>()),
        (topic, content_type, response_topic) in (text(), option::of(text()), option::of(text())),
        (expiry, is_utf8_payload) in (0..3u32, any::<bool>()),
        correlation_data in option::of(vec(any::<u8>(), 0..20)),
        user_properties in vec((text(), text()), 0..3),
        payload_len in prop_oneof![0..130usize, 16_100..16_400usize, 2_096_900..2_097_200usize],
    ) -> Publish {
        Publish {
            dup: dup && qos > 0,
            retain,
            qos: qos.try_into().unwrap(),
            topic,
            packet_id: (qos > 0).then(|| id(packet_id)),
            payload: vec![0xAA; payload_len].into(),
            properties: Some(v5::PublishProperties {
                correlation_data: correlation_data.map(Into::into),
                message_expiry_interval: NonZeroU32::new(expiry),
                content_type,
                user_properties,
                is_utf8_payload,
                response_topic,
                ..Default::default()
            }),
        }
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_split_gives_the_same_events_and_valid_output_within_the_window(
        input in conversation(),
        chunk_lens in vec(1..300usize, 1..8),
    ) {
        echo::check(&input, &chunk_lens);
        echo::check(&input, &[1]);
    }

    #[test]
    fn corrupt_input_keeps_the_same_guarantees(
        input in conversation(),
        changes in vec(any::<(Index, u8)>(), 1..8),
        chunk_lens in vec(1..20usize, 1..8),
    ) {
        for (index, byte) in changes {
            let mut input = input.clone();
            let at = index.index(input.len().min(200));
            input[at] = byte;
            echo::check(&input, &chunk_lens);
        }
    }

    #[test]
    fn publish_agrees_with_rmqtt_codec_in_both_directions(message in v5_message()) {
        let mut connection = open_with(Config { max_packet_size: 4 << 20, ..CONFIG }, V5, "");
        let packet = v5::Packet::Publish(message.clone().into());
        let mut bytes = BytesMut::new();
        v5::Codec::default().encode(packet.clone(), &mut bytes).unwrap();
        prop_assert_eq!(&published(&mut connection, &bytes), &message);

        let Publish { qos, retain, dup, packet_id, .. } = message;
        let interval = message.properties.as_ref().unwrap().message_expiry_interval;
        let expiry = interval.map_or(Expiry::None, |secs| Expiry::Publisher(secs.get()));
        connection.publish(Outgoing { qos, retain, dup, packet_id, expiry, ..outgoing(&message, 0, 0) }).unwrap();
        prop_assert_eq!(connection.output().len(), bytes.len());
        prop_assert_eq!(v5::Codec::default().decode(&mut connection.output().into()).unwrap().unwrap().0, packet);
    }
}
