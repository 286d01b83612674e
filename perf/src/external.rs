//! The options that describe an external broker: one that is already running, and that this tool never starts or stops.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::api::Api;
use crate::mqtt::Login;
use crate::process;
use crate::transport::{Listeners, Transport};

/// Where the external broker is and how to log in.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "External broker")]
pub struct ExternalArgs {
    /// Also measure the running broker at this MQTT address; a comma-separated list for a cluster
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = resolve, group = "peers")]
    external: Vec<SocketAddr>,
    /// Its WebSocket addresses, for --websocket
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = resolve, requires = "external")]
    external_ws: Vec<SocketAddr>,
    /// Its process ids on this machine, to measure CPU and memory (Linux only)
    #[arg(long, value_name = "PID", value_delimiter = ',', requires = "external")]
    external_pid: Vec<u32>,
    /// Its name in the results
    #[arg(long, value_name = "NAME", default_value = "external", value_parser = label, requires = "external")]
    external_name: String,
    /// An existing account for all clients; it must be allowed to publish and subscribe to chat/#
    #[arg(long, value_name = "NAME", requires_all = ["external", "external_password_file"])]
    external_username: Option<String>,
    /// A file with that account's password
    #[arg(long, value_name = "FILE", requires = "external_username")]
    external_password_file: Option<PathBuf>,
    /// The address of a ciqadamq REST API (plain HTTP), to create temporary users
    #[arg(long, value_name = "HOST:PORT", value_parser = resolve, requires_all = ["external", "external_token_file"])]
    #[arg(conflicts_with_all = ["external_username", "external_password_file"])]
    external_api: Option<SocketAddr>,
    /// A file with the API's management token
    #[arg(long, value_name = "FILE", requires = "external_api", conflicts_with = "external_username")]
    external_token_file: Option<PathBuf>,
}

/// The validated options, with the secrets loaded.
pub struct External {
    pub name: String,
    pub listeners: Listeners,
    /// Empty if CPU and memory are not measured.
    pub pids: Vec<u32>,
    pub access: Access,
}

/// How clients get their credentials.
pub enum Access {
    Anonymous,
    /// All clients share an existing account.
    Account(Login),
    /// Each measurement creates and deletes its own users.
    Api(Api),
}

impl ExternalArgs {
    /// Validates the options for subscribers that use `transport`. Returns `None` without `--external`.
    pub fn load(&self, transport: Transport) -> anyhow::Result<Option<External>> {
        if self.external.is_empty() {
            return Ok(None);
        }
        ensure!(!transport.has_tls(), "--tls is not supported with --external");
        ensure!(transport == Transport::Tcp || !self.external_ws.is_empty(), "--websocket needs --external-ws");
        for pid in &self.external_pid {
            ensure!(process::cpu(&[*pid]).is_some(), "--external-pid: cannot read the CPU time of process {pid}");
        }
        Ok(Some(External {
            name: self.external_name.clone(),
            listeners: Listeners { tcp: self.external.clone(), tls: Vec::new(), websocket: self.external_ws.clone() },
            pids: self.external_pid.clone(),
            access: self.access()?,
        }))
    }

    fn access(&self) -> anyhow::Result<Access> {
        if let (Some(addr), Some(file)) = (self.external_api, &self.external_token_file) {
            return Ok(Access::Api(Api { addr, token: read_secret(file).context("--external-token-file")? }));
        }
        if let (Some(username), Some(file)) = (&self.external_username, &self.external_password_file) {
            let password = read_secret(file).context("--external-password-file")?;
            return Ok(Access::Account(Login { username: username.clone(), password }));
        }
        Ok(Access::Anonymous)
    }
}

/// Secrets come from files because other users can read a command line.
fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    let secret = text.trim_end_matches(['\r', '\n']);
    let valid = secret.lines().count() == 1 && u16::try_from(secret.len()).is_ok();
    ensure!(valid, "`{}` must contain one line of at most 65535 bytes", path.display());
    Ok(secret.to_owned())
}

/// Prefers IPv4, because `localhost` often resolves to `::1` first while the broker listens on IPv4 only.
fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    text.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).context("the host has no address")
}

/// The name goes into a CSV field without quoting.
fn label(text: &str) -> anyhow::Result<String> {
    let valid = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || " .-_".contains(c));
    ensure!(valid, "use letters, digits, spaces, `.`, `-` and `_`");
    Ok(text.to_owned())
}
