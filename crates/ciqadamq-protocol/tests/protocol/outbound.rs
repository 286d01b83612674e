//! Deliveries to the client and their acknowledgements.

use ciqadamq_protocol::*;

use crate::client::*;

#[test]
fn a_delivery_has_its_own_flags_identifiers_and_expiry() {
    let mut message = published(&mut open(V5), &packet("34 't' 0063 [02 00000063 03 'x'] aa"));
    let properties = message.properties.as_mut().unwrap();
    (properties.topic_alias, properties.subscription_ids) = (Some(id(1)), vec![id(9).into()]);
    for (level, qos, expected) in [
        (V311, 1, "3b 't' 0005 aa"),
        (V311, 0, "31 't' aa"),
        (V5, 1, "3b 't' 0005 [02 00000000 0b 01 0b 8001 03 'x'] aa"),
    ] {
        let mut connection = open(level);
        let delivery = Outgoing {
            retain: true,
            dup: true,
            subscription_ids: &[1, 0, 128, u32::MAX],
            expiry: Expiry::Publisher(0),
            ..outgoing(&message, qos, 5)
        };
        connection.publish(delivery).unwrap();
        assert_eq!(connection.output(), packet(expected));
    }
}

#[test]
fn a_delivery_without_its_payload_lacks_only_the_payload() {
    let message = published(&mut open(V5), &packet("30 't' [03 'x'] aabb"));
    let mut connection = open(V5);
    assert_eq!(connection.publish_without_payload(outgoing(&message, 1, 5)), Ok(true));
    assert_eq!([connection.output(), &message.payload[..]].concat(), packet("32 't' 0005 [03 'x'] aabb"));
    connection.close(code::SUCCESS);
    assert_eq!(connection.publish_without_payload(outgoing(&message, 1, 6)), Ok(false));
}

#[test]
fn a_batch_has_the_bytes_that_its_connection_would_write() {
    let message = published(&mut open(V5), &packet("30 't' [03 'x'] aabb"));
    let delivery = Outgoing { subscription_ids: &[7], expiry: Expiry::Server(9), ..outgoing(&message, 0, 0) };
    for level in LEVELS {
        let (mut direct, mut batched) = (open(level), open(level));
        // The first batch meets an empty output, and the second does not.
        for _ in 0..2 {
            let mut batch = batched.batch().unwrap();
            for _ in 0..3 {
                direct.publish(delivery).unwrap();
                batch.publish(delivery).unwrap();
            }
            batched.append(batch);
            assert_eq!(batched.output(), direct.output());
        }
    }
}

#[test]
fn a_batch_keeps_the_limits_of_its_connection() {
    let mut message = message();
    message.payload = vec![0; 100].into();
    let mut small = open_with(CONFIG, V5, "27 00000064").batch().unwrap();
    assert_eq!((small.publish(outgoing(&message, 0, 0)), small.bytes()), (Err(TooLarge), 0));

    let mut with_aliases = logging_in(CONFIG, V5, "22 0005");
    assert!(with_aliases.batch().is_none());
    with_aliases.send_topic_aliases(5);
    with_aliases.accept(ACCEPT, 0);
    assert!(with_aliases.batch().is_none());

    let mut closed = open(V311);
    let mut batch = closed.batch().unwrap();
    batch.publish(outgoing(&message, 0, 0)).unwrap();
    closed.close(code::SUCCESS);
    closed.append(batch);
    assert_eq!(closed.output(), b"");
}

/// MQTT-3.1.2-24, MQTT-3.3.2-6
#[test]
fn maximum_packet_size_is_exact_and_only_the_servers_expiry_is_optional() {
    // The packet has 8 bytes besides its payload, and an expiry adds 5.
    for (payload_len, expiry, written) in [
        (92, Expiry::None, 100),
        (93, Expiry::None, 0),
        (87, Expiry::Publisher(9), 100),
        (88, Expiry::Publisher(9), 0),
        (87, Expiry::Server(9), 100),
        (90, Expiry::Server(9), 98),
        (93, Expiry::Server(9), 0),
    ] {
        let mut connection = open_with(CONFIG, V5, "27 00000064");
        let message = Publish { payload: vec![0; payload_len].into(), ..message() };
        let result = connection.publish(Outgoing { expiry, ..outgoing(&message, 1, 1) });
        assert_eq!(connection.output().len(), written, "{payload_len} {expiry:?}");
        assert_eq!((result, connection.send_quota()), if written > 0 { (Ok(()), 2) } else { (Err(TooLarge), 3) });
    }
}

#[test]
fn a_string_longer_than_its_length_prefix_is_too_large() {
    let long = ByteString::from("x".repeat(65_536));
    let properties = Some(vec![("name".into(), long.clone())].into());
    for message in [Publish { topic: long, ..message() }, Publish { properties, ..message() }] {
        let mut connection = open(V5);
        assert_eq!((connection.publish(outgoing(&message, 0, 0)), connection.output().len()), (Err(TooLarge), 0));
    }
}

/// §4.3, §4.9
#[test]
fn each_stage_of_an_exchange_accepts_only_its_acknowledgements() {
    let acks = [
        ("40 0001 80 [1f 'no']", Event::Acknowledged(id(1))),
        ("50 0001 10", Event::Received(id(1))),
        ("50 0001 80", Event::Rejected(id(1))),
        ("70 0001", Event::Completed(id(1))),
    ];
    // The send quota after each of `acks`, or `None` for a violation.
    for (stage, qos, steps, quotas) in [
        ("not open", 0, 0, [Some(3), Some(3), Some(3), Some(3)]),
        ("QoS 1 sent", 1, 0, [Some(3), None, None, None]),
        ("QoS 2 sent", 2, 0, [None, Some(2), Some(3), None]),
        ("received", 2, 1, [None, Some(2), None, None]),
        ("released", 2, 2, [None, Some(2), None, Some(3)]),
    ] {
        for ((words, event), quota) in acks.clone().into_iter().zip(quotas) {
            let mut connection = open(V5);
            connection.publish(outgoing(&message(), qos, 1)).unwrap();
            if steps >= 1 {
                send(&mut connection, "50 0001").unwrap();
            }
            if steps >= 2 {
                connection.release(id(1));
            }
            take(&mut connection);
            let result = send(&mut connection, words).map(|event| (event, connection.send_quota()));
            assert_eq!(result, quota.map(|quota| (event, quota)).ok_or(0x82), "{stage}: {words}");
            assert!(connection.output().is_empty());
        }
    }
}

/// MQTT-4.4.0-1, MQTT-4.9.0-3
#[test]
fn resumed_releases_are_sent_beyond_the_quota_and_count_against_it() {
    let mut connection = open_with(CONFIG, V5, "21 0001");
    connection.release(id(1));
    connection.release(id(2));
    assert_eq!(connection.output(), hex("62020001 62020002"));
    for words in ["70 0001", "70 0002 92"] {
        assert_eq!(connection.send_quota(), 0);
        send(&mut connection, words).unwrap();
    }
    assert_eq!(connection.send_quota(), 1);
}

#[test]
fn release_unknown_opens_no_exchange_and_lets_an_open_one_end() {
    for (level, response) in [(V311, "62 0001"), (V5, "62 0001 92")] {
        let mut connection = open(level);
        connection.release_unknown(id(1));
        assert_eq!((take(&mut connection), connection.send_quota()), (packet(response), 3));
        connection.publish(outgoing(&message(), 2, 2)).unwrap();
        send(&mut connection, "50 0002").unwrap();
        connection.release_unknown(id(2));
        assert_eq!((send(&mut connection, "70 0002"), connection.send_quota()), (Ok(Event::Completed(id(2))), 3));
    }
}
