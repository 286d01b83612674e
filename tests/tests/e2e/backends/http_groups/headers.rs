//! The extra headers that a gateway in front of the backend wants.

use std::fs;

use ciqadamq_tests::vault::{Hyperion, OpenBao};

use super::security::NEXT_SECRET;
use super::*;

const HEADERS: &str = "http_groups.app.headers";
const IN_VAULT: &str = "ciqada/webhook-headers-app";
const RELOADED: &str = "configuration reloaded";

#[test]
fn messages_wait_for_a_valid_file_and_follow_its_changes() {
    let app = Application::start();
    let broker = Broker::start(with_files(&app));
    let store = |text: &str| fs::write(broker.dir().join("webhook-headers-app"), text).unwrap();
    let mut ann = phone(&broker, "ann");
    send(&mut ann, 0..1);
    expect_status(&broker, "bridge", TITLE, &["has no headers", "webhook-headers-app", "WEBHOOK_HEADERS_APP"]);
    assert!(broker.cli("secrets check", 1).contains("the messages of its HTTP group wait"));
    store("Authorization: Bearer first\nHost: app\n");
    wait_for_text_in_problems(&broker, "only the broker may set Host");
    assert!(broker.cli("secrets check", 1).contains("store one line `Name: value` for each header"));
    assert!(app.requests().is_empty());

    store("\u{feff}# the gateway\r\nCF-Access-Client-Id: app.access \r\n\r\n CF-Access-Client-Secret:first\r\n");
    let first = &app.accepted(1)[0];
    assert_eq!(first.headers["cf-access-client-id"], "app.access");
    assert_eq!(first.headers["cf-access-client-secret"], "first");
    assert!(first.is_signed_with(SECRET));

    app.respond(only_with("Bearer second"));
    store("Authorization: Bearer second");
    send(&mut ann, 1..2);
    assert!(!app.accepted(2)[1].headers.contains_key("cf-access-client-id"));
    wait_for_no_problem(&broker);

    // A script whose variable is unset writes this. The node keeps the last valid headers.
    store("Authorization: Bearer \n");
    wait_for_text_in_problems(&broker, "its token is empty");
    send(&mut ann, 2..3);
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));

    broker.reload(&[("headers = true", "headers = false")], RELOADED);
    wait_for_no_problem(&broker);
    assert!(broker.cli("check-config", 0).contains("has no effect without `headers = true`"));
}

#[test]
fn no_output_has_a_header_or_the_query() {
    let app = Application::down();
    let options = with_files(&app).set("http_groups.app.url", format!("{}&key=hunter2", app.url()));
    let options = options.set("log", "debug,ciqadamq_http_groups=trace,reqwest=trace,hyper=trace");
    let store = |dir: &std::path::Path, text: &str| fs::write(dir.join("webhook-headers-app"), text).unwrap();
    let broker = Broker::start_with_files(options, |dir| store(dir, "X-Key: hunter2"));
    send(&mut phone(&broker, "ann"), 0..1);
    let outputs = || {
        let commands = ["status", "secrets check", "check-config --print", "check-config --production", "groups list"];
        let output = |line: &str| {
            let output = broker.run(&format!("--config ciqadamq.toml {line}").split(' ').collect::<Vec<_>>());
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        commands.map(output).concat()
    };
    expect_status(&broker, "bridge", TITLE, &["cannot connect"]);
    let mut said = outputs();

    app.respond(|_| Some(302));
    app.listen(None);
    let request = &app.wait_for(2, |_| true)[0];
    assert!(request.line.contains("key=hunter2") && request.headers["x-key"] == "hunter2");
    store(broker.dir(), "hunter2:\n");
    wait_for_text_in_problems(&broker, "a valid list of headers");
    said += &outputs();
    said += &broker.rest.get("/metrics").text();
    said += &broker.log();
    assert!(said.contains("index.php?(redacted)"), "{said}");
    assert_eq!(said.lines().find(|line| line.contains("hunter2")), None);
}

#[test]
fn a_reload_adds_changes_and_removes_the_headers_of_the_section() {
    const TABLE: &str = "[http_groups.app.headers]\nAuthorization = 'Bearer first'\n";
    let app = Application::start();
    app.respond(only_with("Bearer first"));
    let broker = Broker::start(app.options());
    let mut ann = phone(&broker, "ann");
    send(&mut ann, 0..1);
    app.wait_for(1, |request| request.status == Some(401));
    broker.reload(&[("[http_groups.app]\n", &format!("{TABLE}[http_groups.app]\n"))], RELOADED);
    app.accepted(1);

    app.respond(only_with("Bearer second"));
    broker.reload(&[("Bearer first", "Bearer second")], RELOADED);
    send(&mut ann, 1..2);
    app.accepted(2);

    app.respond(|request| Some(if request.headers.contains_key("authorization") { 400 } else { 200 }));
    broker.reload(&[(&TABLE.replace("first", "second"), "")], RELOADED);
    send(&mut ann, 2..3);
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));
    assert!(!broker.log().contains("need a restart"));
}

#[test]
fn a_variable_overrides_the_section_and_holds_two_headers_in_one_line() {
    let app = Application::start();
    let options = app.options().set("http_groups.app.headers.X-Old", "1");
    let broker = Broker::start(options.env("WEBHOOK_HEADERS_APP", r"Authorization: Basic YTpi\nX-Tenant: a b"));
    send(&mut phone(&broker, "ann"), 0..1);
    let headers = &app.accepted(1)[0].headers;
    assert_eq!([&headers["authorization"], &headers["x-tenant"]], ["Basic YTpi", "a b"]);
    assert!(!headers.contains_key("x-old"));
}

#[test]
fn a_vault_is_asked_for_headers_only_with_the_key_and_again_after_a_refusal() {
    let app = Application::start();
    let vault = Hyperion::start(&[(IN_VAULT, "Authorization: Bearer first")]);
    let broker = Broker::start(app.options().set(HEADERS, false).env("VAULT_ADDR", &vault.url()));
    let mut ann = phone(&broker, "ann");
    send(&mut ann, 0..1);
    assert!(!app.accepted(1)[0].headers.contains_key("authorization"));
    assert_eq!(vault.asked(IN_VAULT), 0);

    broker.reload(&[("headers = false", "headers = { Authorization = 'Bearer fallback' }")], RELOADED);
    // The first read belongs to the new key, and the second to every reload.
    eventually("the reload has read the vault", || (vault.asked(IN_VAULT) == 2).then_some(()));
    vault.put(IN_VAULT, "Authorization: Bearer second");
    app.respond(only_with("Bearer second"));
    send(&mut ann, 1..2);
    app.accepted(2);
    let tokens: Vec<_> =
        app.requests().iter().filter_map(|request| request.headers.get("authorization").cloned()).collect();
    assert!(tokens.contains(&"Bearer first".into()) && !tokens.contains(&"Bearer fallback".into()), "{tokens:?}");
}

#[test]
fn openbao_holds_two_headers_and_two_signing_values() {
    let app = Application::start();
    let bao = OpenBao::start();
    bao.put("webhook-secret-app", &format!("{SECRET}\n{NEXT_SECRET}\n"));
    bao.call("POST", "secret/data/ciqada/webhook-headers-app", &json!({"data": {"Authorization": "Bearer first"}}));
    let options = app.options().set(HEADERS, true).set("secrets.provider", "vault").set("secrets.refresh_secs", 1);
    let broker = Broker::start(options.env("VAULT_ADDR", &bao.url()).env("VAULT_TOKEN", &bao.root));
    send(&mut phone(&broker, "ann"), 0..1);
    wait_for_text_in_problems(&broker, "the value field is missing");
    assert!(app.requests().is_empty());

    bao.put("webhook-headers-app", "Authorization: Bearer first\nX-Tenant: a\n");
    let request = &app.accepted(1)[0];
    assert_eq!([&request.headers["authorization"], &request.headers["x-tenant"]], ["Bearer first", "a"]);
    assert!(request.is_signed_with(SECRET) && request.is_signed_with(NEXT_SECRET));
}

fn with_files(app: &Application) -> BrokerOptions {
    app.options().set(HEADERS, true).set("secrets.provider", "files").set("secrets.dir", ".")
}

/// The rule of a gateway.
fn only_with(authorization: &'static str) -> impl FnMut(&Request) -> Option<u16> + Send + 'static {
    move |request| {
        let is_allowed = request.headers.get("authorization").is_some_and(|value| value == authorization);
        Some(if is_allowed { 200 } else { 401 })
    }
}

#[track_caller]
fn wait_for_text_in_problems(node: &Broker, text: &str) {
    eventually(text, || node.rest.get("/api/v1/problems").text().contains(text).then_some(()));
}
