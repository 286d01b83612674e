//! Reads a node's secrets, and follows their changes.
//!
//! A node needs three: `ciqada/api-token`, `ciqada/pepper` and `ciqada/repl-token`. They come from the configuration,
//! or from one [`Source`]: a hyperion-vault ([`Hyperion`]), a HashiCorp Vault or OpenBao (feature `vault`), or
//! [`Files`]. [`value`] validates the values of every source. Each named API token is one more secret,
//! `ciqada/api-token-NAME`, and a node starts without it. The same holds for each HTTP group's
//! `ciqada/webhook-secret-NAME`, and for its [`headers`] in `ciqada/webhook-headers-NAME`.
//!
//! **At start-up** each secret is read, with retries and growing pauses up to a time limit. If that fails, the
//! configured value is used. A node cannot start without a management token. Without a replication token it keeps
//! `/internal/` closed, and without a pepper it hashes the password of each login.
//!
//! **While the node runs** the tokens are polled, and also read when a client presents an unknown one
//! ([`ciqadamq_core::SecretRefresh`]). After a failed read the last good value stays valid. The failure is logged once,
//! counted, and shown in `/ready`. The pepper is read only once.
//!
//! **Deliberately absent:** a cache on disk, writes to a vault, proxies from the environment, redirects to other
//! servers, and a switch that disables certificate checks. Logs and errors never quote a server's response, which may
//! contain the secret.

mod claims;
mod error;
mod files;
pub mod headers;
mod http;
mod hyperion;
mod id;
mod inspect;
mod json;
mod metrics;
mod path;
mod refusal;
mod secrets;
mod slot;
mod source;
mod start;
pub mod value;
#[cfg(feature = "vault")]
mod vault;
mod versions;

pub use claims::Duplicate;
pub use error::ReadError;
pub use files::Files;
pub use http::{SetupError, parse_address};
pub use hyperion::Hyperion;
pub use id::SecretId;
pub use inspect::{Examination, Finding, State, examine};
pub use path::path_problem;
pub use secrets::{Configured, Secrets, Setup};
pub use source::{Found, Pace, Source};
pub use start::StartError;
#[cfg(feature = "vault")]
pub use vault::{Credential, KvVersion, Login, Vault, VaultConfig};
