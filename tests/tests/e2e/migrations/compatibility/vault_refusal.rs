//! A pause that 2.1.0 recorded after a vault's refusal still holds. Otherwise an upgrade could cause a lockout.

use std::fs;
use std::time::UNIX_EPOCH;

use ciqadamq_tests::command;
use ciqadamq_tests::vault::Hyperion;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

#[test]
fn pause_after_a_forbidden_address_holds() {
    let vault = Hyperion::start(&[]);
    let url = vault.url();
    assert_paused(&[&url], &[("VAULT_ADDR", &url)]);
}

#[test]
fn pause_after_a_refused_approle_login_holds() {
    // The node must send nothing, so the kind of server does not matter.
    let vault = Hyperion::start(&[]);
    let url = vault.url();
    let env = [
        ("SECRETS_PROVIDER", "vault"),
        ("VAULT_ADDR", &url),
        ("VAULT_NAMESPACE", "team"),
        ("VAULT_ROLE_ID", "role"),
        ("VAULT_SECRET_ID", "stale"),
    ];
    assert_paused(&[&url, "team", "approle", "role", "stale"], &env);
}

/// Writes the file as 2.1.0 does for these parts of a fingerprint, and checks the secrets with this environment.
#[track_caller]
fn assert_paused(parts: &[&str], env: &[(&str, &str)]) {
    let hash = Sha256::digest(parts.join("\0") + "\0");
    let fingerprint = u32::from_be_bytes(hash[..4].try_into().unwrap());
    let from = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let until = from + 305;
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    let pause = format!(r#"{{"fingerprint":{fingerprint},"from":{from},"until":{until}}}"#);
    let file = dir.path().join("data/vault-refusal");
    fs::write(&file, &pause).unwrap();
    fs::write(dir.path().join("config.toml"), "secrets.vault.auth = 'approle'\n").unwrap();

    let output = command(dir.path()).args(["secrets", "check"]).envs(env.iter().copied()).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(said.contains("the next attempt is in"), "{said}");
    assert_eq!(fs::read_to_string(file).unwrap(), pause);
}
