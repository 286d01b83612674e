//! The location of the secrets in a vault, and the node's login.

use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_core::{Secret, file_text};

use crate::files::read_bounded;
use crate::id::SecretId;

/// Settings of a Vault or an OpenBao. Built by the launcher, which validates the values.
#[derive(Debug, Clone)]
pub struct VaultConfig {
    /// `http://HOST:PORT` or `https://HOST:PORT`
    pub address: String,
    /// The namespace, if the vault uses them.
    pub namespace: Option<String>,
    /// The path of the KV engine.
    pub mount: String,
    /// A secret's path in that engine. `{name}` stands for `api-token`, `pepper`, `repl-token` or `api-token-NAME`.
    pub path: String,
    /// The field that holds the value. It may also contain `{name}`.
    pub field: String,
    /// The version of the KV engine.
    pub kv_version: KvVersion,
    /// How the node logs in.
    pub login: Login,
    /// The timeout for reading one secret, including the login.
    pub timeout: Duration,
    /// The polling interval.
    pub poll: Duration,
    /// A PEM file with the authority that signs the vault's certificate.
    pub ca_file: Option<PathBuf>,
    /// Records refused AppRole logins, so that a restarted process does not repeat them.
    pub refusal_file: Option<PathBuf>,
}

impl VaultConfig {
    pub(super) fn path(&self, id: &SecretId) -> String {
        self.path.replace("{name}", &id.short())
    }

    pub(super) fn field(&self, id: &SecretId) -> String {
        self.field.replace("{name}", &id.short())
    }
}

/// Version of the KV engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KvVersion {
    /// Stores one value for each secret.
    V1,
    /// Keeps numbered versions of each secret.
    V2,
}

impl KvVersion {
    pub(super) fn number(self) -> u8 {
        match self {
            Self::V1 => 1,
            Self::V2 => 2,
        }
    }
}

/// A credential for the vault, given or in a file. A file is read anew each time it is needed.
#[derive(Debug, Clone)]
pub enum Credential {
    /// The value itself.
    Value(Secret),
    /// A file that contains it.
    File(PathBuf),
}

impl Credential {
    /// The credential; blocks for a file.
    pub(super) fn get(&self) -> Result<Secret, String> {
        let secret = match self {
            Self::Value(secret) => secret.clone(),
            Self::File(path) => {
                let wrong = |why: String| format!("`{}`: {why}", path.display());
                file_text(read_bounded(path).map_err(|error| wrong(error.into()))?.expose())
            }
        };
        let text = secret.expose().trim_ascii();
        if text.is_empty() || !text.iter().all(u8::is_ascii_graphic) {
            let place = match self {
                Self::Value(_) => "a credential for the vault".to_owned(),
                Self::File(path) => format!("`{}`", path.display()),
            };
            return Err(format!("{place} is empty or has a character that is not printable ASCII"));
        }
        Ok(Secret::new(text))
    }
}

/// How the node authenticates to the vault.
#[derive(Debug, Clone)]
pub enum Login {
    /// A token that the operator supplies.
    Token(Credential),
    /// An AppRole login.
    AppRole {
        /// The path of the auth method.
        mount: String,
        /// The role id.
        role_id: Credential,
        /// The secret id, or `None` if the role needs none.
        secret_id: Option<Credential>,
    },
    /// The pod's Kubernetes service account.
    Kubernetes {
        /// The path of the auth method.
        mount: String,
        /// The role's name.
        role: String,
        /// The file with the service account's token.
        jwt_file: PathBuf,
    },
}

impl Login {
    /// What it is called in logs.
    pub(super) fn method(&self) -> &'static str {
        match self {
            Self::Token(_) => "token",
            Self::AppRole { .. } => "approle",
            Self::Kubernetes { .. } => "kubernetes",
        }
    }
}
