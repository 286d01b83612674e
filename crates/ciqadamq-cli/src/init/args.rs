//! The arguments of `init`.

use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::Context as _;
use ciqadamq_config::preset;
use clap::Args;

use super::host::Host;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The directory, which is created if necessary
    pub dir: PathBuf,
    /// Recommended: let the configuration name this preset in place of its settings. A cluster's nodes then share one file
    #[arg(long, value_name = "NAME", value_parser = [preset::CHAT])]
    pub preset: Option<String>,
    /// Write a whole site for one server with Docker Compose: the preset, a backend, a certificate, alerts and backups
    #[arg(long, requires = "node", conflicts_with_all = ["backend", "tls_cert", "tls_key", "tls_ca", "proxy", "data_dir"])]
    pub compose: bool,
    /// The URL to which the broker posts the users' messages and all events, in batches [default: no HTTP groups]
    #[arg(long, value_name = "URL", value_parser = url)]
    pub backend: Option<String>,
    /// The certificate chain for all listeners, in PEM format. It must name every node
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The root certificate of a private authority that has issued the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// A node's host name or IP address; repeat it or use commas for a cluster [default: the certificate's name, else 127.0.0.1]
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub node: Vec<Host>,
    /// The IP address or network of a proxy in front of the nodes; may be repeated. Without TLS, it allows open plain ports
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub proxy: Vec<String>,
    /// The memory of each node, such as 4GB [default: that of this machine, or half of it with --compose]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub memory: Option<u64>,
    /// The disk space for each node's data, such as 50GB [default: what is free on this machine, or a third of it with --compose]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub disk: Option<u64>,
    /// The directory for the stored data [default: `data` in DIR]
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// Let users log in with the tokens of this OpenID Connect provider
    #[arg(long, value_name = "URL", value_parser = url, requires = "audience")]
    pub issuer: Option<String>,
    /// The `aud` of your application's tokens; may be repeated
    #[arg(long, value_name = "NAME", requires = "issuer")]
    pub audience: Vec<String>,
    /// A regex for the userids that the backend may manage
    #[arg(long, value_name = "REGEX", default_value = preset::USERID_PATTERN)]
    pub userid_pattern: String,
    /// Allow a setting that `check-config --production` refuses, and record that in the configuration; may be repeated
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    pub accept: Vec<String>,
}

/// Drops the spaces and line ends that come from pasting.
pub fn url(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().into())
}

fn size(text: &str) -> anyhow::Result<u64> {
    ciqadamq_config::parse_size(text).context("expected a number with a unit, such as 1536MB or 4GB")
}
