//! The keys that a node keeps on disk, for a start during an outage of the provider.

use std::fs;
use std::path::PathBuf;

use ciqadamq_tests::oidc::{DISCOVERY, KEYS, Provider, Response};
use ciqadamq_tests::{Broker, BrokerOptions, eventually};
use serde_json::json;

use super::signing::Key;
use super::{Site, changed, claims, lists_oidc_problem, login, trusting, wait_for_problem};

fn key_file(broker: &Broker) -> PathBuf {
    broker.dir().join("data/oidc-keys")
}

/// Waits until the file has this key, and returns its content.
#[track_caller]
fn wait_for_stored(broker: &Broker, key: &Key) -> String {
    let coordinate = key.jwk()["x"].to_string();
    eventually("the key is stored", || {
        fs::read_to_string(key_file(broker)).ok().filter(|text| text.contains(&coordinate))
    })
}

fn take_down(provider: &Provider) {
    for path in [DISCOVERY, KEYS] {
        provider.respond(path, Response::With(503, String::new()));
    }
}

#[test]
fn a_restart_during_an_outage_keeps_the_keys_but_none_that_the_provider_has_withdrawn() {
    let mut site = Site::start(BrokerOptions::new());
    let next = Key::new("ES256", "next");
    let (with_first, with_next) =
        (site.login("ann", &json!({})), login("ann", &next.sign(&site.claims("ann", &json!({})))));
    wait_for_stored(&site.broker, &site.key);
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(key_file(&site.broker)).unwrap()) & 0o777, 0o600);

    take_down(&site.provider);
    site.broker.kill9();
    site.broker.start_again();
    site.broker.connect(&with_first).accepted();
    site.broker.connect(&with_next).unavailable();
    assert_eq!(wait_for_problem(&site.broker, "oidc-refresh: the last keys stay in use")["severity"], "warning");
    assert_eq!(site.broker.rest.metric("ciqadamq_oidc_keys", &[]), 1.0);

    site.broker.kill9();
    site.provider.announce(&site.provider.issuer(), &site.provider.url(KEYS));
    site.provider.publish(&[changed(next.jwk(), &json!({"d": "published by mistake"}))]);
    site.broker.start_again();
    assert!(!wait_for_stored(&site.broker, &next).contains("mistake"));

    take_down(&site.provider);
    site.broker.restart();
    site.broker.connect(&with_next).accepted();
    site.broker.connect(&with_first).unavailable();

    site.provider.announce(&site.provider.issuer(), &site.provider.url(KEYS));
    site.provider.respond(KEYS, Response::With(200, json!({"error": "maintenance"}).to_string()));
    site.broker.restart();
    site.broker.connect(&with_next).accepted();

    site.provider.publish(&[]);
    site.broker.restart();
    site.broker.connect(&with_next).unavailable();
    eventually("the file has no key", || {
        fs::read_to_string(key_file(&site.broker)).ok().filter(|text| text.contains("[]"))
    });
    take_down(&site.provider);
    site.broker.restart();
    site.broker.connect(&with_next).unavailable();
}

#[test]
fn a_damaged_file_or_one_for_other_settings_lets_nobody_in() {
    let Site { mut broker, provider, key } = Site::start(BrokerOptions::new());
    let stored = wait_for_stored(&broker, &key);
    take_down(&provider);
    for (issuer, jwks_url, content, reason) in [
        (provider.url("/other"), String::new(), &stored[..], "for another auth.oidc.issuer"),
        (provider.issuer(), provider.url("/other"), &stored[..], "for another auth.oidc.issuer or auth.oidc.jwks_url"),
        (provider.issuer(), String::new(), &stored[..stored.len() / 2], "the file is damaged"),
    ] {
        broker.kill9();
        fs::write(key_file(&broker), content).unwrap();
        broker.set("auth.oidc.issuer", issuer.as_str());
        broker.set("auth.oidc.jwks_url", jwks_url);
        let earlier = broker.log().len();
        broker.start_again();
        broker.connect(&login("ann", &key.sign(&claims(&issuer, "ann")))).unavailable();
        assert_eq!(wait_for_problem(&broker, "oidc-keys")["severity"], "critical");
        let log = broker.log();
        assert!(log[earlier..].contains(reason), "{log}");
    }
}

#[test]
fn a_file_that_cannot_be_replaced_is_deleted_and_reported_until_it_can() {
    let key = Key::new("ES256", "first");
    let provider = Provider::start(&[key.jwk()]);
    // A directory in the place of the draft stops root too.
    let obstacle = "data/oidc-keys.new";
    let broker = Broker::start_with_files(trusting(&provider.issuer(), BrokerOptions::new()), |dir| {
        fs::create_dir_all(dir.join(obstacle)).unwrap();
        fs::write(dir.join("data/oidc-keys"), "outdated").unwrap();
    });
    broker.connect(&login("ann", &key.sign(&claims(&provider.issuer(), "ann")))).accepted();
    let problem = wait_for_problem(&broker, "oidc-key-file");
    assert_eq!(problem["severity"], "warning");
    assert!(problem["remedy"].as_str().unwrap().contains("make the data directory writable"), "{problem}");
    assert!(!key_file(&broker).exists());

    fs::remove_dir(broker.dir().join(obstacle)).unwrap();
    wait_for_stored(&broker, &key);
    eventually("the problem ends", || (!lists_oidc_problem(&broker)).then_some(()));
}
