use std::collections::BTreeSet;

use super::*;
use crate::from_text;
use crate::reload::{always_applies, in_force};
use crate::values::changed_keys;
use crate::values::keys::{KEYS, find, is_section};

const GROUP: &str = "[http_groups.app]\nurl = 'https://app/in'\nfilters = ['a', 'b']\nbatches = true\n";
const TOKEN: &str = "[api.tokens.prometheus]\nscopes = ['read', 'users']\n";
const FILES: &str = "secrets = { provider = 'files', dir = '/run/secrets' }\n";
const SECRETS: [&str; 2] = ["b3BlbiBzZXNhbWUgb3BlbiBzZXNhbWUh", "c2h1dCBzZXNhbWUgc2h1dCBzZXNhbWUh"];

fn config(text: &str) -> Config {
    from_text(text).unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

/// The keys that both texts have, with different values.
fn differing(one: &str, other: &str) -> Vec<String> {
    let [one, other] = [one, other].map(|text| SharedSettings::of(&config(text)).fingerprints(&Secret::new("key")));
    let differs = |key: &String| other.values.get(key).is_some_and(|value| *value != one.values[key]);
    one.values.keys().filter(|key| differs(key)).cloned().collect()
}

#[test]
fn the_lists_name_only_keys_and_sections() {
    for name in [LEADERS, LOCAL, UNCHECKED].concat() {
        assert!(find(name).is_some() || is_section(name), "{name}");
    }
}

#[test]
fn every_key_on_which_the_nodes_must_agree_is_compared() {
    let prints = SharedSettings::of(&config("auth_http.http_method = 'post'")).fingerprints(&Secret::new("key"));
    let compared: BTreeSet<_> = prints.values.keys().chain(&prints.tables).map(String::as_str).collect();
    let listed = KEYS.iter().map(|key| key.path).filter(|path| Agreement::of(path).is_compared());
    assert_eq!(compared, listed.collect());
}

#[test]
fn another_spelling_or_a_local_key_is_no_difference() {
    let pairs: [(&str, &str); 11] = [
        ("acl.publish_topics = ['a', 'b']", "acl.publish_topics = ['b', 'a', 'b']"),
        ("mqtt.message_expiry_secs = '1h'", "mqtt.message_expiry_secs = 3600"),
        ("mqtt.max_packet_size = '2048KB'", "mqtt.max_packet_size = '2MB'"),
        ("limits.account_bytes = '32MB'", ""),
        ("limits.memory_bytes = '8GB'\nauth.hash_concurrency = 63", ""),
        ("cluster.node_grpc_addrs = ['1@a:1', '2@b:1']", "cluster.node_grpc_addrs = ['1@a:1']"),
        (&format!("{GROUP}ca_file = 'a.pem'"), &format!("{}ca_file = 'b.pem'", GROUP.replace("'a', 'b'", "'b', 'a'"))),
        (&format!("{GROUP}headers = {{ A = '1', B = '2' }}"), &format!("{GROUP}headers = {{ B = '2', A = '1' }}")),
        (&format!("{GROUP}headers = {{ A = '1' }}"), &format!("{FILES}{GROUP}headers = true")),
        (&format!("auth.pepper = '{}'", SECRETS[0]), "auth.pepper_file = 'pepper'"),
        (&format!("{FILES}{TOKEN}token = '{}'", SECRETS[0]), &format!("{FILES}{TOKEN}")),
    ];
    for (one, other) in pairs {
        assert_eq!(differing(one, other), [""; 0], "{one}");
    }
}

#[test]
fn a_difference_is_named_by_its_own_key() {
    assert_eq!(differing("mqtt.idempotency_keys = 5", ""), ["mqtt.idempotency_keys"]);
    assert_eq!(differing(GROUP, &GROUP.replace("/in", "/out")), ["http_groups.app.url"]);
    assert_eq!(differing(GROUP, &format!("{GROUP}headers = {{ A = '1' }}")), ["http_groups.app.headers"]);
    assert_eq!(differing(TOKEN, &format!("{TOKEN}userid_pattern = 'a'")), ["api.tokens.prometheus.userid_pattern"]);
}

#[test]
fn a_configured_secret_is_compared_by_its_value() {
    let cases = [
        ("api.token", "api.token = 'SECRET'".to_owned()),
        ("api.read_token", "api.read_token = 'SECRET'".to_owned()),
        ("auth.pepper", "auth.pepper = 'SECRET'".to_owned()),
        ("api.tokens.prometheus.token", format!("{TOKEN}token = 'SECRET'")),
        ("http_groups.app.secret", format!("{GROUP}secret = 'whsec_SECRET'")),
        ("http_groups.app.headers.*", format!("{GROUP}headers = {{ A = 'SECRET' }}")),
        ("http_groups.app.url", GROUP.replace("/in", "/in?key=SECRET")),
    ];
    for (key, text) in cases {
        let [one, other] = SECRETS.map(|secret| text.replace("SECRET", secret));
        assert_eq!(differing(&one, &other), [key]);
    }
    let mut with_service = Config::default();
    with_service.auth_http.authorization = Some(Secret::new("Bearer a"));
    assert_eq!(compared::texts(&with_service)["auth_http.authorization"].expose(), b"Bearer a");
}

#[test]
fn no_fingerprint_can_be_computed_without_the_token() {
    let settings = SharedSettings::of(&config(GROUP));
    let [one, other] = ["one", "other"].map(|token| settings.fingerprints(&Secret::new(token)));
    assert_ne!(one.scheme, other.scheme);
    let distinct: BTreeSet<_> = one.values.values().chain(other.values.values()).collect();
    assert_eq!(distinct.len(), 2 * one.values.len());
}

/// If this test fails, raise [`FORM`], so that the release does not compare itself with the earlier ones.
#[test]
fn each_kind_of_value_keeps_its_released_text() {
    let oidc = "[auth.oidc]\nissuer = 'https://id'\naudience = 'chat'\nrequire = { b = [2, 1], a = true }\n";
    let texts = compared::texts(&config(&format!("{GROUP}{TOKEN}{oidc}")));
    let released = [
        ("acl.enabled", "true"),
        ("acl.on_deny", r#""disconnect""#),
        ("acl.publish_topics", r#"["chatsync","updates"]"#),
        ("api.tokens.prometheus", ""),
        ("api.tokens.prometheus.scopes", r#"["read","users"]"#),
        ("auth.anonymous_user", ""),
        ("auth.oidc.audience", r#""chat""#),
        ("auth.oidc.issuer", r#""https://id""#),
        ("auth.oidc.require", r#"{"a"=[true],"b"=[1,2]}"#),
        ("cluster.raft.tick_ms", "5"),
        ("http_groups.app.url", "https://app/in"),
        ("mqtt.max_mqueue_len", "1000"),
        ("mqtt.max_packet_size", r#""1MB""#),
        ("mqtt.message_expiry_secs", "1200"),
        ("mqtt.msg_max_bytes", "2147483648"),
    ];
    for (key, text) in released {
        assert_eq!(String::from_utf8_lossy(texts[key].expose()), text, "{key}");
    }
}

#[test]
fn only_what_a_reload_applies_comes_into_force() {
    let started = config(&format!("{GROUP}[http_groups.removed]\nurl = 'https://a'\nfilters = ['c']\nbatches = true"));
    let edited = config(
        "acl = { enabled = false, on_deny = 'drop' }\nmqtt.idempotency_keys = 5\nlimits.old_backlog_secs = 5\n\
         http_groups.app = { url = 'https://new', filters = ['new'], batches = true }\n\
         http_groups.added = { url = 'https://a', filters = ['c'], batches = true }",
    );
    let running = in_force(&started, &edited).unwrap();
    let changed = changed_keys(&started, &running);
    assert_eq!(changed, ["http_groups", "acl.on_deny", "limits.old_backlog_secs"]);
    assert!(changed[1..].iter().all(|key| always_applies(key)));
    assert_eq!(Vec::from_iter(running.http_groups.keys()), ["app", "removed"]);
    assert_eq!(running.http_groups["app"].url.address, "https://new");
    assert_eq!(running.http_groups["app"].filters, ["a", "b"]);
}
