//! A node that a vault refuses must not trigger the vault's lockout.

use std::fs;
use std::path::Path;

use ciqadamq_tests::programs::text;
use ciqadamq_tests::vault::{Hyperion, Mood, OpenBao};
use ciqadamq_tests::{Broker, BrokerOptions, Version, command, eventually, free_addresses, random_token};
use serde_json::json;
use tempfile::TempDir;

use crate::vaults::secrets::{API, degraded, status};

/// Starts a broker six times, as a supervisor would. Returns the output of the last failed start.
fn restart_repeatedly(dir: &Path, env: &[(&str, &str)]) -> String {
    let mut said = String::new();
    for timeout in [1, 0, 0, 0, 0, 0] {
        let [tcp, api] = free_addresses();
        let config = format!(
            "mqtt.tcp_addr = '{tcp}'\nmqtt.ws_addr = ''\napi.addr = '{api}'\n\
             secrets.start_timeout_secs = {timeout}\nsecrets.vault.auth = 'approle'\n"
        );
        fs::write(dir.join("config.toml"), config).unwrap();
        let output = command(dir).envs(env.iter().copied()).output().unwrap();
        said = text(&output);
        assert_eq!(output.status.code(), Some(4), "{said}");
    }
    said
}

#[test]
fn openbao_does_not_lock_the_role_when_a_node_has_a_stale_secret_id() {
    let bao = OpenBao::start();
    bao.put("api-token", &random_token());
    bao.allow_reading("node", "secret/data/ciqada");
    let (role_id, valid) = bao.app_role("node", "1h", "1h");
    let (dir, url, stale) = (TempDir::new().unwrap(), bao.url(), random_token());
    let env = |id| {
        [("SECRETS_PROVIDER", "vault"), ("VAULT_ADDR", &*url), ("VAULT_ROLE_ID", &role_id), ("VAULT_SECRET_ID", id)]
    };
    let check = |id| command(dir.path()).args(["secrets", "check"]).envs(env(id)).output().unwrap();

    let said = restart_repeatedly(dir.path(), &env(&stale));
    assert!(said.contains("secret id refused") && said.contains("vault-refusal") && !said.contains(&stale), "{said}");
    for _ in 0..5 {
        assert_eq!(check(&stale).status.code(), Some(4));
    }
    let output = check(&valid);
    assert!(output.status.success(), "a new secret id is tried at once: {}", text(&output));

    // This server does lock the role if the login is repeated.
    for _ in 0..5 {
        assert!(!bao.accepts("auth/approle/login", &json!({"role_id": role_id, "secret_id": stale})));
    }
    assert_eq!(check(&valid).status.code(), Some(4));
    let pause =
        || serde_json::from_slice::<serde_json::Value>(&fs::read(dir.path().join("data/vault-refusal")).unwrap());
    let [from, until] = ["from", "until"].map(|key| pause().unwrap()[key].as_u64().unwrap());
    assert_eq!(until - from, 60, "a locked role is retried sooner than an invalid secret id");
}

#[test]
fn hyperion_gets_one_request_from_a_forbidden_address() {
    let vault = Hyperion::start(&[]);
    vault.set_mood(Mood::says(403, "hunter2"));
    let said = restart_repeatedly(TempDir::new().unwrap().path(), &[("VAULT_ADDR", &vault.url())]);
    assert!(said.contains("403") && !said.contains("hunter2"), "{said}");
    assert_eq!(vault.asked(API) + vault.asked("ciqada/pepper") + vault.asked("ciqada/repl-token"), 1);
}

#[test]
fn a_running_node_pauses_after_a_403_until_the_file_is_deleted() {
    let token = random_token();
    let vault = Hyperion::start(&[(API, &token)]);
    let options = BrokerOptions::new().outside_token(&token).env("VAULT_ADDR", &vault.url());
    let broker = Broker::start(options.set("secrets.refresh_secs", 1));
    vault.set_mood(Mood::says(403, "hunter2"));
    let before = vault.asked(API);
    let failures = || broker.rest.metric("ciqadamq_secrets_reads_total", &["forbidden", API]);
    eventually("three refreshes failed", || (failures() >= 3.0).then_some(()));
    assert!(vault.asked(API) <= before + 1);
    assert!(degraded(broker.rest.addr).contains("forbidden"));
    assert_eq!(status(broker.rest.addr, &token), 200);
    broker.client(&broker.user("ua"), Version::V5, "phone").disconnect();
    broker.assert_hides(&[&token, "hunter2"]);

    vault.set_mood(Mood::Well);
    fs::remove_file(broker.dir().join("data/vault-refusal")).unwrap();
    eventually("the node has recovered", || degraded(broker.rest.addr).is_empty().then_some(()));
}

#[test]
fn a_hyperion_lockout_is_explained() {
    let vault = Hyperion::start(&[]);
    vault.set_mood(Mood::says(429, "{}"));
    let dir = TempDir::new().unwrap();
    let said = text(&command(dir.path()).args(["secrets", "check"]).env("VAULT_ADDR", vault.url()).output().unwrap());
    assert!(said.contains("locked out") && said.contains("VAULT_ALLOWED_IPS") && !said.contains("raise"), "{said}");
}
