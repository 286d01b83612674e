//! A real OpenBao or HashiCorp Vault server in development mode. It runs in memory on a free port until the test ends.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::{Response, request};
use crate::{WAIT, eventually, eventually_within, free_addresses, programs, random_token};

/// A running server.
#[derive(Debug)]
pub struct OpenBao {
    /// a token that may do everything
    pub root: String,
    addr: SocketAddr,
    tls: bool,
    dir: TempDir,
    child: Child,
}

impl OpenBao {
    /// Starts OpenBao.
    ///
    /// # Panics
    /// If it does not get ready, or is not installed.
    pub fn start() -> Self {
        Self::launch(programs::openbao(), false)
    }

    /// Starts HashiCorp Vault, which has the same API.
    ///
    /// # Panics
    /// As [`OpenBao::start`].
    pub fn start_hashicorp() -> Self {
        Self::launch(programs::hashicorp_vault(), false)
    }

    /// Starts OpenBao with TLS. The server generates its own certificate authority.
    ///
    /// # Panics
    /// As [`OpenBao::start`].
    pub fn start_tls() -> Self {
        Self::launch(programs::openbao(), true)
    }

    /// Writes the policy `ciqadamq` as the manual gives it.
    pub fn write_documented_policy(&self) {
        let manual = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/secrets.md")).unwrap();
        let (_, rest) = manual.split_once("vault policy write ciqadamq - <<'END'\n").unwrap();
        self.write_policy(rest.split_once("END\n").unwrap().0);
    }

    /// Writes the policy `ciqadamq` with these rules.
    pub fn write_policy(&self, rules: &str) {
        self.call("PUT", "sys/policies/acl/ciqadamq", &json!({"policy": rules}));
    }

    fn launch(mut command: Command, tls: bool) -> Self {
        let dir = tempfile::Builder::new().prefix("openbao-").tempdir().unwrap();
        // Reserve two ports, because the server also listens on the port after its own.
        let [addr, _] = free_addresses();
        let root = random_token();
        let log = File::create(dir.path().join("log")).unwrap();
        command.args(["server", if tls { "-dev-tls" } else { "-dev" }, "-dev-no-store-token"]);
        if tls {
            command.arg(format!("-dev-tls-cert-dir={}", dir.path().display()));
        }
        command.arg(format!("-dev-root-token-id={root}")).arg(format!("-dev-listen-address={addr}"));
        command.env("HOME", dir.path()).current_dir(dir.path());
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap();
        let bao = Self { root, addr, tls, dir, child };
        // The server prints its root token once it is ready.
        eventually_within(4 * WAIT, "the vault is up", || bao.log().contains("Root Token:").then_some(()));
        bao
    }

    /// The value for `VAULT_ADDR`.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls { "https" } else { "http" }, self.addr)
    }

    /// The authority's certificate, with TLS.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("vault-ca.pem")
    }

    /// A request with the root token.
    ///
    /// # Panics
    /// If the request is refused, or the server uses TLS.
    #[track_caller]
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.try_call(method, path, &[], body);
        assert!(response.status < 300, "{method} {path}: {} {}", response.status, response.text());
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    /// Sends a POST and returns whether it was accepted. A new secrets engine needs a moment before it accepts any.
    #[track_caller]
    pub fn accepts(&self, path: &str, body: &Value) -> bool {
        self.try_call("POST", path, &[], body).status < 300
    }

    /// A request in a namespace.
    ///
    /// # Panics
    /// If it is refused.
    #[track_caller]
    pub fn call_in(&self, namespace: &str, method: &str, path: &str, body: &Value) {
        let response = self.try_call(method, path, &[("X-Vault-Namespace", namespace)], body);
        assert!(response.status < 300, "{method} {path}: {} {}", response.status, response.text());
    }

    #[track_caller]
    fn try_call(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> Response {
        let mut all = vec![("X-Vault-Token", self.root.as_str())];
        all.extend(headers);
        let body = body.to_string();
        request(self.addr, method, &format!("/v1/{path}"), &all, Some(body.as_bytes())).unwrap()
    }

    /// Stores a value as `ciqada/{name}` in the KV engine (version 2) that development mode mounts at `secret`.
    #[track_caller]
    pub fn put(&self, name: &str, value: &str) {
        self.call("POST", &format!("secret/data/ciqada/{name}"), &json!({"data": {"value": value}}));
    }

    /// Creates a policy that allows reading everything below `path`.
    #[track_caller]
    pub fn allow_reading(&self, policy: &str, path: &str) {
        let rules = format!("path \"{path}/*\" {{ capabilities = [\"read\"] }}");
        self.call("PUT", &format!("sys/policies/acl/{policy}"), &json!({"policy": rules}));
    }

    /// Creates an AppRole with this policy and these token lifetimes, such as `"5s"`. Returns its role id and secret
    /// id.
    #[track_caller]
    pub fn app_role(&self, policy: &str, ttl: &str, max_ttl: &str) -> (String, String) {
        self.call("POST", "sys/auth/approle", &json!({"type": "approle"}));
        let role = json!({"token_policies": [policy], "token_ttl": ttl, "token_max_ttl": max_ttl});
        self.call("POST", "auth/approle/role/node", &role);
        let role_id = self.call("GET", "auth/approle/role/node/role-id", &json!({}))["data"]["role_id"].clone();
        let secret_id = self.call("POST", "auth/approle/role/node/secret-id", &json!({}))["data"]["secret_id"].clone();
        (role_id.as_str().unwrap().into(), secret_id.as_str().unwrap().into())
    }

    /// Seals the vault, which then responds with 503.
    #[track_caller]
    pub fn seal(&self) {
        self.call("PUT", "sys/seal", &json!({}));
    }

    /// Unseals the vault.
    ///
    /// # Panics
    /// If the unseal key is not in the server's output.
    #[track_caller]
    pub fn unseal(&self) {
        let log = self.log();
        let key = log.lines().find_map(|line| line.trim().strip_prefix("Unseal Key:")).expect("an unseal key");
        self.call("PUT", "sys/unseal", &json!({"key": key.trim()}));
        // The server accepts requests only after it has become active again.
        eventually("OpenBao is unsealed", || {
            let answer = self.try_call("GET", "sys/mounts", &[], &json!({}));
            (answer.status == 200).then_some(())
        });
    }

    /// The server's output. In development mode it contains the root token.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for OpenBao {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
