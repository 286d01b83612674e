//! With the guide's credentials, the client keeps its messages while its tokens expire.

use std::collections::BTreeSet;

use ciqadamq_tests::{BrokerOptions, Script, Version, programs, unix_secs};
use serde_json::json;

use super::Site;

#[test]
fn client_js_replaces_a_cached_token_that_has_expired_and_loses_nothing() {
    let site = Site::start(BrokerOptions::new());
    let backend = site.broker.superuser("root").connect(Version::V5, "backend").keep_alive(0);
    let mut backend = site.broker.connect(&backend).accepted().0;
    backend.subscribe(&["chatsync"]);
    let token = |expires_at: u64| site.key.sign(&site.claims("ann", &json!({"exp": expires_at})));
    let mut phone = Script::start(programs::client_js().arg(programs::script("oidc/backlog.js")));

    phone.ask(&format!("connect mqtt://{} ann {}", site.broker.tcp, token(1)));
    phone.ask("send 100");
    assert_eq!(phone.ask("refusal"), "135");

    // This token expires during the connection, and the provider has no later one yet.
    phone.ask(&format!("token {}", token(unix_secs() + 6)));
    assert_eq!(phone.ask("refusal"), "135");
    phone.ask("send 100");

    phone.ask(&format!("token {}", token(unix_secs() + 3600)));
    assert_eq!(phone.ask("finish"), "200 sent, 0 refused");

    backend.publish_ok("chatsync", "end", 1);
    let mut seen = BTreeSet::new();
    let numbers = backend.until("chatsync", "end").into_iter().map(|message| message.text().parse().unwrap());
    let first_arrivals: Vec<u32> = numbers.filter(|number| seen.insert(*number)).collect();
    assert_eq!(first_arrivals, (0..200).collect::<Vec<_>>());
}
