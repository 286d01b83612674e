//! Messages and subscriptions from the client.

use std::num::NonZeroU32;

use ciqadamq_protocol::*;

use crate::client::*;

/// MQTT-4.3.3-10, MQTT-4.3.3-12
#[test]
fn a_qos_2_message_is_a_duplicate_until_it_is_released() {
    for level in LEVELS {
        let mut connection = open(level);
        let bytes = packet_for(level, "34 't' 0007 []");
        let first = published(&mut connection, &bytes);
        connection.acknowledge(id(7), QoS::ExactlyOnce, 0);
        assert_eq!(feed(&mut connection, &bytes), Ok(Some(Event::DuplicatePublish(id(7)))));
        for known in [true, false] {
            assert_eq!(send(&mut connection, "62 0007"), Ok(Event::Release { packet_id: id(7), known }));
            connection.complete(id(7), known);
        }
        let unknown = if level == V5 { "70 0007 92" } else { "70 0007" };
        assert_eq!(connection.output(), ["50 0007", "70 0007", unknown].map(packet).concat());
        assert_eq!(published(&mut connection, &bytes), first);
    }
}

/// MQTT-4.3.3-9
#[test]
fn a_refusal_frees_a_qos_2_identifier() {
    for (level, response) in [(V311, "50 0007"), (V5, "50 0007 87")] {
        let mut connection = open(level);
        for _ in 0..5 {
            published(&mut connection, &packet_for(level, "34 't' 0007 []"));
            connection.acknowledge(id(7), QoS::ExactlyOnce, code::NOT_AUTHORIZED);
            assert_eq!(take(&mut connection), packet(response));
        }
    }
}

/// MQTT-3.3.4-7
#[test]
fn receive_maximum_counts_open_qos_1_and_2_messages_in_v5() {
    let mut connection = open(V5);
    for words in ["32 't' 0001 []", "34 't' 0002 []", "34 't' 0003 []", "3c 't' 0003 []", "30 't' []"] {
        send(&mut connection, words).unwrap();
    }
    connection.acknowledge(id(1), QoS::AtLeastOnce, 0);
    connection.acknowledge(id(2), QoS::ExactlyOnce, 0);
    send(&mut connection, "32 't' 0004 []").unwrap();
    assert_eq!(send(&mut connection, "32 't' 0005 []"), Err(0x93));
}

#[test]
fn receive_maximum_counts_only_qos_2_messages_in_v3() {
    let mut connection = open(V311);
    for n in 1..10 {
        send(&mut connection, &format!("{} 't' {n:04x}", if n % 2 == 0 && n < 8 { "34" } else { "32" })).unwrap();
    }
    assert_eq!(send(&mut connection, "34 't' 0010"), Err(0x93));
}

/// MQTT-3.3.2-12
#[test]
fn aliases_are_set_replaced_and_removed_from_the_message() {
    let mut connection = open(V5);
    for (sent, alias, topic) in [("a", 1, "a"), ("b", 2, "b"), ("", 1, "a"), ("c", 1, "c"), ("", 1, "c"), ("", 2, "b")]
    {
        let message = published(&mut connection, &packet(&format!("30 '{sent}' [23 {alias:04x}]")));
        assert_eq!((&*message.topic, message.properties.unwrap().topic_alias), (topic, None));
    }
}

#[test]
fn aliased_topics_share_a_memory_limit() {
    let mut connection = open_with(Config { max_packet_size: 100_000, ..CONFIG }, V5, "");
    let topic = "x".repeat(60_000);
    let results = [1, 1, 1, 2].map(|alias| send(&mut connection, &format!("30 '{topic}' [23 {alias:04x}]")).err());
    assert_eq!(results, [None, None, None, Some(0x97)]);
}

#[test]
fn the_packet_limit_excludes_the_fixed_header() {
    let bytes = packet(&format!("30 't' {}", "00".repeat(1021)));
    assert_eq!((bytes.len(), published(&mut open(V311), &bytes).payload.len()), (1027, 1021));
}

#[test]
fn a_message_expiry_of_0_becomes_1() {
    let message = published(&mut open(V5), &packet("30 't' [02 00000000]"));
    assert_eq!(message.properties.unwrap().message_expiry_interval, NonZeroU32::new(1));
}

#[test]
fn user_properties_are_kept_up_to_one_past_the_limit() {
    for (sent, kept) in [(2, 2), (3, 3), (50, 3)] {
        let list = "26 'a' 'b' ".repeat(sent);
        let message = published(&mut open(V5), &packet(&format!("30 't' [{list}]")));
        assert_eq!(message.properties.unwrap().user_properties.len(), kept);
        let event = send(&mut Connection::new(CONFIG), &format!("10 'MQTT' 05 06 0000 [{list}] 'c' [{list}] 't' ''"));
        let Ok(Event::Connect { connect: Connect::V5(connect), .. }) = event else { panic!("{event:?}") };
        assert_eq!([connect.user_properties.len(), connect.last_will.unwrap().user_properties.len()], [kept; 2]);
    }
}

/// §1.5.4
#[test]
fn control_characters_and_non_characters_are_found_in_every_string() {
    for (characters, expected) in [
        ("\u{1}\n\u{1f}\u{7f}\u{9f}\u{fdd0}\u{fdef}\u{fffe}\u{ffff}\u{1fffe}\u{10ffff}", true),
        ("~\u{a0}\u{fdcf}\u{fdf0}\u{feff}\u{fffd}\u{1f600}", false),
    ] {
        for character in characters.chars() {
            let found = |words: &str| {
                has_control_characters(&published(&mut open(V5), &packet(&words.replace('?', &character.to_string()))))
            };
            for words in
                ["30 'a?' []", "30 't' [03 '?']", "30 't' [08 '?']", "30 't' [26 '?' '']", "30 't' [26 '' '?']"]
            {
                assert_eq!(found(words), expected, "{character:?} in {words}");
            }
            assert!(!found("30 't' [09 '?'] '?'"), "binary data is not checked");
        }
    }
}

#[test]
fn subscribe_yields_filters_and_options_in_order() {
    let plain = v5::SubscriptionOptions { qos: QoS::AtLeastOnce, ..Default::default() };
    let no_local = v5::SubscriptionOptions { no_local: true, ..plain };
    let retain = v5::SubscriptionOptions {
        retain_as_published: true,
        retain_handling: v5::RetainHandling::NoAtSubscribe,
        ..plain
    };
    for (level, words, subscription_id, options) in [
        (V31, "82 0009 'a/+' 01 '#/b' f5", 0, plain),
        (V311, "82 0009 'a/+' 01 '#/b' 01", 0, plain),
        (V5, "82 0009 [26 'a' 'b'] 'a/+' 01 '#/b' 05", 0, no_local),
        (V5, "82 0009 [0b ffffff7f] 'a/+' 01 '#/b' 29", 268_435_455, retain),
    ] {
        let Ok(Event::Subscribe { packet_id, id, filters }) = send(&mut open(level), words) else { panic!("{words}") };
        assert_eq!((packet_id.get(), id), (9, NonZeroU32::new(subscription_id)));
        assert_eq!(Vec::from_iter(filters), [("a/+".into(), plain), ("#/b".into(), options)]);
    }
}

#[test]
fn unsubscribe_yields_filters_in_order() {
    for level in LEVELS {
        let event = feed(&mut open(level), &packet_for(level, "a2 0009 [] 'a' 'b/#'"));
        let Ok(Some(Event::Unsubscribe { packet_id, filters })) = event else { panic!("{event:?}") };
        assert_eq!((packet_id, Vec::from_iter(filters)), (id(9), vec!["a".into(), "b/#".into()]));
    }
}

/// MQTT-3.9.3-1, MQTT-3.11.3-1, MQTT-3.12.4-1
#[test]
fn responses_use_the_format_of_the_clients_version() {
    for (level, responses) in
        [(V311, ["90 0001 02 80", "b0 0002", "d0"]), (V5, ["90 0001 [] 02 87", "b0 0002 [] 00 11", "d0"])]
    {
        let mut connection = open(level);
        connection.suback(id(1), &[2, 0x87]);
        connection.unsuback(id(2), &[0, 0x11]);
        connection.pong();
        assert_eq!(connection.output(), responses.map(packet).concat());
    }
}

#[test]
fn v31_may_resend_with_dup() {
    for (first, resent) in
        [("82 0001 't' 01", "8a 0001 't' 01"), ("a2 0001 't'", "aa 0001 't'"), ("62 0001", "6a 0001")]
    {
        assert_eq!(send(&mut open(V31), resent).unwrap(), send(&mut open(V31), first).unwrap());
    }
}

#[test]
fn v3_may_pad_the_remaining_length() {
    assert_eq!(feed(&mut open(V311), &hex("c0 8000")), Ok(Some(Event::Ping)));
}

#[test]
fn a_ping_can_be_taken_ahead_of_the_packets_before_it() {
    let mut connection = open(V311);
    // The payloads look like pings, and the last packet is incomplete.
    let publish = packet("30 't' C000");
    let input = [&publish[..], &packet("C0"), &publish, &packet("C0"), &publish, &publish].concat();
    connection.receive(&input[..input.len() - 1], 0);
    assert_eq!([(); 3].map(|()| connection.take_ping()), [true, true, false]);
    connection.receive(&input[input.len() - 1..], 0);
    for _ in 0..4 {
        assert!(matches!(connection.poll_event(), Ok(Some(Event::Publish(message))) if *message.payload == [0xC0, 0]));
    }
    assert_eq!(connection.poll_event(), Ok(None));
}
