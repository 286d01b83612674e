#![allow(clippy::unwrap_used)]

use super::*;

fn refusal(body: &[u8]) -> String {
    format!("{:?}", parse_object(body).err().unwrap())
}

#[test]
fn only_one_plain_object_is_taken() {
    for body in [
        &b""[..],
        b" \n",
        b"{",
        b"}",
        b"[]",
        b"null",
        b"true",
        b"1",
        b"\"x\"",
        b"{} {}",
        b"{}x",
        b"{\"a\":1,}",
        b"{'a':1}",
        b"{\"a\":NaN}",
        b"\xef\xbb\xbf{}",
        b"{\"a\":\"\xff\"}",
        b"\xff",
        br#"{"a":"\ud800"}"#,
        br#"{"a":"\udc00\ud800"}"#,
        br#"{"a":"\q"}"#,
        b"{\"a\":\"\n\"}",
        b"{\"a\":1e999}",
    ] {
        let refusal = parse_object(body).err().unwrap_or_else(|| panic!("{}", String::from_utf8_lossy(body)));
        assert_eq!(refusal.status, 400);
    }
}

#[test]
fn deep_nesting_is_refused_without_a_deep_stack() {
    let deep = format!("{{\"a\":{}{}}}", "[".repeat(30_000), "]".repeat(30_000));
    assert!(refusal(deep.as_bytes()).contains("recursion limit"));
    let deep = "{\"a\":".repeat(10_000);
    assert!(refusal(deep.as_bytes()).contains("recursion limit"));
}

#[test]
fn a_key_may_come_once_at_any_depth() {
    assert!(refusal(br#"{"a":1,"a":1}"#).contains("twice"));
    assert!(refusal(br#"{"a":1,"\u0061":2}"#).contains("twice"));
    let mut object = parse_object(br#"{"u":{"b":1,"b":2},"v":[{"b":null,"b":2}]}"#).unwrap();
    assert!(format!("{:?}", object.object("u").err().unwrap()).contains("twice"));
    let first = object.objects("v", 1).unwrap().unwrap().next().unwrap();
    assert!(format!("{:?}", first.err().unwrap()).contains("twice"));
}

#[test]
fn an_object_has_a_limited_number_of_fields() {
    let nulls = |count| format!("{{{}}}", Vec::from_iter((0..count).map(|key| format!(r#""{key}":null"#))).join(","));
    parse_object(nulls(FIELDS_MAX).as_bytes()).unwrap().finish().unwrap();
    assert!(refusal(nulls(FIELDS_MAX + 1).as_bytes()).contains("beyond the 1000 fields"));
}

#[test]
fn repeated_strings_count_once_and_keep_their_first_position() {
    let mut object = parse_object(br#"{"list":["b","b","a","\u0062","c","d"]}"#).unwrap();
    let strings = object.distinct_strings("list", 2).unwrap().unwrap();
    assert_eq!(strings, [("b".into(), 0), ("a".into(), 2), ("c".into(), 4)]);
}

#[test]
fn null_counts_as_left_out_and_an_unknown_field_is_named() {
    let mut object = parse_object(br#"{"a":null,"c":null,"user":{"a":null,"b":1}}"#).unwrap();
    assert_eq!(object.string("a").unwrap(), None);
    assert!(format!("{:?}", object.required_string("c").unwrap_err()).contains("is missing"));
    let inner = object.required_object("user").unwrap();
    assert!(format!("{:?}", inner.finish().unwrap_err()).contains("user.b"));
    object.finish().unwrap();
}

#[test]
fn a_refusal_never_quotes_a_value() {
    for body in [
        br#"{"password":"hunter2""#.as_slice(),
        br#"{"password":"hunter2","password":"hunter2"}"#,
        br#"{"password":"hunter2\ud800"}"#,
    ] {
        assert!(!refusal(body).contains("hunter2"));
    }
    let mut object = parse_object(br#"{"superuser":"hunter2"}"#).unwrap();
    assert!(!format!("{:?}", object.boolean("superuser").unwrap_err()).contains("hunter2"));
}

proptest::proptest! {
    #[test]
    fn any_bytes_are_an_object_or_a_400(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200)) {
        if let Err(refusal) = parse_object(&bytes) {
            assert_eq!(refusal.status, 400);
        }
    }
}
