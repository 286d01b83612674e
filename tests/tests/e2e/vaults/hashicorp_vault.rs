//! The life of a node's token in a real HashiCorp Vault, and mistakes in its set-up.

use std::collections::BTreeSet;
use std::fs;

use ciqadamq_tests::vault::OpenBao;
use ciqadamq_tests::{Broker, BrokerOptions, eventually, eventually_within, random_token};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::vaults::openbao::check;
use crate::vaults::secrets::status;

const READ_ONLY: &str = r#"path "secret/data/ciqada/*" { capabilities = ["read"] }"#;

/// A periodic token with the policy `ciqadamq` alone.
fn periodic_token(vault: &OpenBao, period: &str) -> String {
    let request = json!({"policies": ["ciqadamq"], "no_default_policy": true, "period": period});
    vault.call("POST", "auth/token/create", &request)["auth"]["client_token"].as_str().unwrap().into()
}

fn options(vault: &OpenBao) -> BrokerOptions {
    let api_token = random_token();
    vault.put("api-token", &api_token);
    BrokerOptions::new().set("secrets.provider", "vault").env("VAULT_ADDR", &vault.url()).outside_token(&api_token)
}

fn check_with(vault: &OpenBao, config: &str, login: &[(&str, &str)]) -> (Option<i32>, String) {
    let url = vault.url();
    let env = [&[("SECRETS_PROVIDER", "vault"), ("VAULT_ADDR", &url)], login].concat();
    check(TempDir::new().unwrap().path(), config, &env)
}

fn renewal_reason(broker: &Broker) -> Option<String> {
    let ready = broker.rest.get("/ready");
    assert_eq!(ready.status, 200);
    ready.json()["reasons"]["secrets-renewal"].as_str().map(String::from)
}

fn live_tokens(vault: &OpenBao) -> BTreeSet<String> {
    let accessors = vault.call("GET", "auth/token/accessors?list=true", &json!({}));
    accessors["data"]["keys"].as_array().unwrap().iter().map(Value::to_string).collect()
}

#[test]
fn a_periodic_token_with_the_documented_policy_outlives_its_period() {
    let vault = OpenBao::start_hashicorp();
    vault.write_documented_policy();
    let options = options(&vault);
    let token = periodic_token(&vault, "15s");
    let unused = periodic_token(&vault, "16s");
    let broker = Broker::start(options.env("VAULT_TOKEN", &token));
    let has_expired = || !vault.accepts("auth/token/lookup", &json!({"token": unused}));
    eventually_within(3 * ciqadamq_tests::WAIT, "a token that nobody renews expires", || has_expired().then_some(()));
    assert!(vault.accepts("auth/token/lookup", &json!({"token": token})), "the node's token has expired too");

    let rotated = random_token();
    vault.put("api-token", &rotated);
    assert_eq!(status(broker.rest.addr, &rotated), 200);
    assert_eq!(renewal_reason(&broker), None);
    broker.assert_hides(&[&token, &rotated]);
}

#[test]
fn a_token_that_may_not_renew_itself_is_reported_at_once() {
    let vault = OpenBao::start_hashicorp();
    let may_look_up = format!("{READ_ONLY}\npath \"auth/token/lookup-self\" {{ capabilities = [\"read\"] }}");
    for policy in [READ_ONLY, &may_look_up] {
        vault.write_policy(policy);
        let token = periodic_token(&vault, "1h");
        let broker = Broker::start(options(&vault).env("VAULT_TOKEN", &token));
        let reason = eventually("/ready reports the token", || renewal_reason(&broker));
        assert!(reason.contains("auth/token/renew-self"), "{reason}");
        assert_eq!(broker.rest.metric("ciqadamq_secrets_renewal_failed", &[]), 1.0);
        assert!(broker.log().lines().any(|line| line.contains("WARN") && line.contains("auth/token/renew-self")));
        let (code, said) = check_with(&vault, "", &[("VAULT_TOKEN", &token)]);
        assert!(code == Some(0) && said.contains("warning: the vault refuses to renew"), "{code:?} {said}");
        broker.assert_hides(&[&token]);
    }
}

#[test]
fn status_warns_before_a_token_in_a_file_reaches_the_vaults_maximum_lifetime() {
    let vault = OpenBao::start_hashicorp();
    vault.write_documented_policy();
    let options = options(&vault);
    vault.call("POST", "sys/auth/token/tune", &json!({"default_lease_ttl": "12s", "max_lease_ttl": "24s"}));
    let created = vault.call("POST", "auth/token/create", &json!({"policies": ["ciqadamq"]}));
    let token = created["auth"]["client_token"].as_str().unwrap();
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, token).unwrap();
    let broker = Broker::start(options.env("VAULT_TOKEN_FILE", file.to_str().unwrap()));
    let lease_secs =
        || vault.call("POST", "auth/token/lookup", &json!({"token": token}))["data"]["ttl"].as_u64().unwrap();
    eventually("the token keeps the lease that the operator has chosen", || (lease_secs() <= 12).then_some(()));

    eventually_within(3 * ciqadamq_tests::WAIT, "the node warns", || renewal_reason(&broker));
    assert!(lease_secs() > 0, "the warning is too late");
    let problems = broker.rest.get("/api/v1/problems").text();
    assert!(problems.contains("the vault token will expire") && problems.contains("VAULT_TOKEN_FILE"), "{problems}");

    fs::write(&file, periodic_token(&vault, "20s")).unwrap();
    eventually("a periodic token ends the warning", || renewal_reason(&broker).is_none().then_some(()));
}

#[test]
fn a_wrong_kv_version_is_named() {
    let vault = OpenBao::start_hashicorp();
    vault.put("api-token", &random_token());
    vault.call("POST", "sys/mounts/old", &json!({"type": "kv", "options": {"version": "1"}}));
    vault.call("POST", "old/ciqada/api-token", &json!({"value": random_token()}));
    vault.write_policy(&format!("{READ_ONLY}\npath \"old/ciqada/*\" {{ capabilities = [\"read\"] }}"));
    // The wrong path gets 404 with the root token, and 403 with the other.
    for token in [&vault.root, &periodic_token(&vault, "1h")] {
        for (mount, right, wrong) in [("secret", 2, 1), ("old", 1, 2)] {
            let check = |version| {
                let config = format!("[secrets.vault]\nmount = '{mount}'\nkv_version = {version}\n");
                check_with(&vault, &config, &[("VAULT_TOKEN", token)])
            };
            let (code, said) = check(wrong);
            assert!(code == Some(4) && said.contains(&format!("set secrets.vault.kv_version = {right}")), "{said}");
            let (code, said) = check(right);
            assert!(code == Some(0) && said.contains("ciqada/pepper      none"), "{said}");
        }
    }
}

#[test]
fn commands_a_failed_start_and_a_stop_revoke_the_token_of_a_role() {
    let vault = OpenBao::start_hashicorp();
    vault.write_documented_policy();
    let (role_id, secret_id) = vault.app_role("ciqadamq", "1h", "1h");
    vault.call("POST", "auth/approle/role/node", &json!({"token_no_default_policy": true}));
    let login = [("VAULT_AUTH", "approle"), ("VAULT_ROLE_ID", &role_id), ("VAULT_SECRET_ID", &secret_id)];
    let options = login.iter().fold(options(&vault), |options, (name, value)| options.env(name, value));
    let before = live_tokens(&vault);
    let wait_revoked = |what| eventually(what, || (live_tokens(&vault) == before).then_some(()));

    let (code, said) = check_with(&vault, "", &login);
    assert!(code == Some(0) && !said.contains("warning"), "{code:?} {said}");
    wait_revoked("the check has revoked its token");

    let mut broker = Broker::start(options);
    broker.cli("users list", 0);
    eventually("only the node has a token", || (live_tokens(&vault).len() == before.len() + 1).then_some(()));
    assert_eq!(broker.sigterm().code, Some(0));
    wait_revoked("the node has revoked its token");

    vault.call("DELETE", "secret/metadata/ciqada/api-token", &json!({}));
    broker.spawn();
    assert_eq!(broker.wait().code, Some(4));
    wait_revoked("the node that could not start has revoked its token");

    vault.write_policy(READ_ONLY);
    let (_, said) = check_with(&vault, "", &login);
    assert!(said.contains("must allow auth/token/revoke-self"), "{said}");
}

#[test]
fn a_supplied_token_is_not_revoked() {
    let vault = OpenBao::start_hashicorp();
    vault.write_documented_policy();
    let token = periodic_token(&vault, "1h");
    let mut broker = Broker::start(options(&vault).env("VAULT_TOKEN", &token));
    assert_eq!(broker.sigterm().code, Some(0));
    for _ in 0..2 {
        assert_eq!(check_with(&vault, "", &[("VAULT_TOKEN", &token)]).0, Some(0));
    }
}
