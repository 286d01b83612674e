//! Where a named token comes from, and how it rotates.

use std::fs;

use ciqadamq_tests::vault::{Hyperion, OpenBao};
use ciqadamq_tests::{Broker, BrokerOptions, Rest, eventually, random_token};
use serde_json::json;

fn options() -> BrokerOptions {
    BrokerOptions::new().set("api.tokens.push.scopes", ["publish"]).set("api.tokens.late.scopes", ["read", "users"])
}

/// The name that the node has for a token, if it accepts it.
fn name_of(broker: &Broker, token: &str) -> Option<String> {
    let response = Rest::new(broker.rest.addr, token.into()).get("/api/v1/token");
    (response.status != 401).then(|| response.json()["access"].as_str().unwrap().to_owned())
}

/// Runs a command with the node's configuration.
fn run(broker: &Broker, command: &[&str]) -> (Option<i32>, String) {
    let output = broker.run(&[&["--config", broker.config().to_str().unwrap()], command].concat());
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn a_token_in_a_file_replaces_its_fallback_and_rotates() {
    let [fallback, first, second, late] = [(); 4].map(|()| random_token());
    let options = options().set("api.tokens.push.token", fallback.as_str()).set("api.token_overlap_secs", 600);
    let broker = start_with_tokens(options, &[]);
    let push = Some("token:push".to_owned());
    assert_eq!(name_of(&broker, &fallback), push);
    let (code, report) = run(&broker, &["secrets", "check"]);
    assert!(code == Some(1) && report.contains("ciqada/api-token-late none"), "{report}");

    store(&broker, "push", &first);
    assert_eq!([&first, &fallback].map(|token| name_of(&broker, token)), [push.clone(), push.clone()]);
    store(&broker, "push", &second);
    assert_eq!([&second, &first, &fallback].map(|token| name_of(&broker, token)), [push.clone(), push.clone(), None]);

    store(&broker, "late", &late);
    let shown = Rest::new(broker.rest.addr, late.clone()).get("/api/v1/token").json();
    assert_eq!(shown, json!({"access": "token:late", "scopes": ["read", "users"]}));
    assert_eq!(run(&broker, &["secrets", "check"]).0, Some(0));

    let log = broker.log();
    assert!([fallback, first, second, late].iter().all(|token| !log.contains(token) && !report.contains(token)));
}

/// Starts a node whose secrets directory has these named tokens.
fn start_with_tokens(options: BrokerOptions, tokens: &[(&str, &str)]) -> Broker {
    Broker::start_with_files(options.set("secrets.provider", "files").set("secrets.dir", "secrets"), |dir| {
        fs::create_dir(dir.join("secrets")).unwrap();
        for (name, value) in tokens {
            fs::write(dir.join(format!("secrets/api-token-{name}")), value).unwrap();
        }
    })
}

fn store(broker: &Broker, name: &str, value: &str) {
    let draft = broker.dir().join("draft");
    fs::write(&draft, value).unwrap();
    fs::rename(draft, broker.dir().join(format!("secrets/api-token-{name}"))).unwrap();
}

fn condition(broker: &Broker) -> String {
    broker.rest.get("/ready").json()["reasons"]["secrets"].as_str().unwrap_or_default().to_owned()
}

fn delete(broker: &Broker, name: &str) {
    fs::remove_file(broker.dir().join(format!("secrets/api-token-{name}"))).unwrap();
    let complaint = format!("ciqada/api-token-{name}: file: deleted, so the token is revoked");
    eventually("the deletion is reported", || (condition(broker) == complaint).then_some(()));
}

#[test]
fn deleting_a_secret_revokes_its_token_until_it_is_stored_again() {
    let [push, late] = [(); 2].map(|()| random_token());
    let broker = start_with_tokens(options().set("api.token_overlap_secs", 0), &[("push", &push), ("late", &late)]);
    assert!(name_of(&broker, &push).is_some());
    delete(&broker, "push");
    assert_eq!([&push, &late].map(|token| name_of(&broker, token)), [None, Some("token:late".into())]);
    store(&broker, "push", &push);
    assert!(name_of(&broker, &push).is_some());
    eventually("the problem ends", || condition(&broker).is_empty().then_some(()));
}

#[test]
fn a_file_that_is_replaced_in_two_steps_keeps_its_overlap() {
    let [old, new] = [(); 2].map(|()| random_token());
    let broker = start_with_tokens(options(), &[("push", &old)]);
    delete(&broker, "push");
    assert!(name_of(&broker, &old).is_some());
    store(&broker, "push", &new);
    assert!(name_of(&broker, &new).is_some() && name_of(&broker, &old).is_some());
}

#[test]
fn a_new_value_that_another_token_has_is_rejected_and_reported() {
    let [push, late, read_only] = [(); 3].map(|()| random_token());
    let options = options().set("api.read_token", read_only.as_str());
    let broker = start_with_tokens(options, &[("push", &push), ("late", &late)]);
    for (value, owner) in [(&push, "ciqada/api-token-push"), (&read_only, "api.read_token")] {
        store(&broker, "late", value);
        let complaint = format!("has the value of another token, {owner}");
        eventually("the value is rejected", || condition(&broker).contains(&complaint).then_some(()));
        assert_eq!([&push, &late].map(|token| name_of(&broker, token).unwrap()), ["token:push", "token:late"]);
        let (code, report) = run(&broker, &["secrets", "check"]);
        assert!(code == Some(1) && report.contains(&complaint), "{report}");
    }
    store(&broker, "late", &broker.rest.token);
    let complaint = "ciqada/api-token-late: file: has the value of another token, ciqada/api-token";
    eventually("the management token is rejected", || (condition(&broker) == complaint).then_some(()));
    assert!(broker.rest.get("/api/v1/problems").text().contains(complaint));

    store(&broker, "late", &late);
    eventually("the problem ends", || condition(&broker).is_empty().then_some(()));
}

#[test]
fn a_value_that_two_tokens_share_at_the_start_works_once_one_gives_it_up() {
    let [shared, own] = [(); 2].map(|()| random_token());
    let broker = start_with_tokens(options(), &[("push", &shared), ("late", &shared)]);
    assert_eq!(name_of(&broker, &shared), None);
    assert_eq!(condition(&broker).matches("has the value of another token").count(), 2);
    store(&broker, "late", &own);
    assert_eq!(name_of(&broker, &own).as_deref(), Some("token:late"));
    assert_eq!(name_of(&broker, &shared).as_deref(), Some("token:push"));
}

#[test]
fn the_start_does_not_wait_for_an_empty_token() {
    let broker = start_with_tokens(options(), &[("late", "")]);
    assert_eq!(condition(&broker), "ciqada/api-token-late: file: the value is empty");
    let log = broker.log();
    assert!(log.contains("works once it is available") && !log.contains("cannot be read yet"), "{log}");
}

/// `store` sets a secret in the vault, by the last level of its name.
fn rotates_in_a_vault(options: BrokerOptions, store: impl Fn(&str, &str)) {
    let [old, new] = [(); 2].map(|()| random_token());
    store("api-token-push", &old);
    let broker = Broker::start(options);
    assert_eq!(name_of(&broker, &old).as_deref(), Some("token:push"));
    store("api-token-push", &new);
    assert_eq!(name_of(&broker, &new).as_deref(), Some("token:push"));
}

#[test]
fn hyperion_vault_supplies_and_rotates_a_token() {
    let vault = Hyperion::start(&[]);
    let store = |name: &str, value: &str| vault.put(&format!("ciqada/{name}"), value);
    rotates_in_a_vault(options().env("VAULT_ADDR", &vault.url()), store);
}

#[test]
fn openbao_supplies_and_rotates_a_token() {
    let bao = OpenBao::start();
    let options =
        options().env("SECRETS_PROVIDER", "vault").env("VAULT_ADDR", &bao.url()).env("VAULT_TOKEN", &bao.root);
    rotates_in_a_vault(options, |name, value| bao.put(name, value));
}

#[test]
fn check_config_explains_each_mistake_and_shows_no_value() {
    let dir = tempfile::tempdir().unwrap();
    let value = random_token();
    let check = |text: &str| {
        fs::write(dir.path().join("config.toml"), text).unwrap();
        let output = ciqadamq_tests::command(dir.path()).args(["check-config", "--print"]).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!said.contains(&value), "{said}");
        (output.status.success(), said)
    };
    let with_value = format!("scopes = ['read']\ntoken = '{value}'");
    for (text, is_valid, expected) in [
        (format!("[api.tokens.a]\n{with_value}"), true, r#"{ a = { scopes = ["read"], token = "(redacted)" } }"#),
        ("[api.tokens.a-b]\nscopes = ['read']".into(), true, "set API_TOKEN_A_B"),
        ("[api.tokens.a]\nscopes = ['write']".into(), false, r#""backup", "admin", found `write`"#),
        ("[api.tokens.a]\nscopes = ['users']".into(), true, "set its key `userid_pattern`"),
        ("[api.tokens.a]\nscopes = ['users']\nuserid_pattern = 'u.+'".into(), true, r#"userid_pattern = "u.+""#),
        ("[api.tokens.a]\nscopes = ['users']\nuserid_pattern = 'u)|(.*'".into(), false, "parenthesis"),
        ("[api.tokens.a]\nscopes = ['admin']\nuserid_pattern = 'u.+'".into(), false, "only with the scope"),
        ("[api.tokens.a]\nscopes = []".into(), false, "`a`: expects `scopes` with at least one"),
        ("[api.tokens.a]\nscope = ['read']".into(), false, "found `scope`"),
        ("[api.tokens.a]\nscopes = ['read']\ntoken = 'short'".into(), false, "needs at least 16"),
        (format!("[api.tokens]\na = '{value}'"), false, "expects a section"),
        (format!("[api]\ntokens = ['{value}']"), false, "one section [api.tokens.NAME] for each token"),
        ("[api.tokens.'../a']\nscopes = ['read']".into(), false, "a-z, 0-9 and -"),
        ("[api.tokens.overlap-secs]\nscopes = ['read']".into(), false, "API_TOKEN_OVERLAP_SECS"),
        (format!("[api]\ntoken = '{value}'\n[api.tokens.a]\n{with_value}"), false, "the same value as `api.token`"),
    ] {
        let (is_accepted, said) = check(&text);
        assert!(is_accepted == is_valid && said.contains(expected), "{text}\n{said}");
    }
}
