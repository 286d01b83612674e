//! Checks the site's certificate, and finds the authority by which the nodes and the backend can trust it.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, anyhow, bail, ensure};
use ciqadamq_gate::{Chain, TlsError, Validity, tls_config};

use super::files::absolute;
use super::host::Host;

pub(crate) const NAME_THE_AUTHORITY: &str = "use the whole chain, such as Let's Encrypt's fullchain.pem, or name a private \
    authority with --tls-ca, such as rootCA.pem in the directory that `mkcert -CAROOT` prints";

pub(crate) struct Certificate {
    pub path: PathBuf,
    pub key: PathBuf,
    pub authority: Authority,
    chain: Chain,
}

pub(crate) enum Authority {
    /// The system's bundle of roots. Unlike the chain's intermediate, it outlasts a renewal.
    System(PathBuf),
    /// The file of `--tls-ca`.
    Private(PathBuf),
    /// Clients must trust the certificate itself.
    Unknown,
}

impl Certificate {
    pub fn read(path: &Path, key: &Path, ca: Option<&Path>) -> anyhow::Result<Self> {
        let path = absolute(path)?;
        let key = absolute(key)?;
        tls_config(&path, &key, None).map_err(without_source)?;
        let now = SystemTime::now();
        let validity = Validity::of_chain(&path).map_err(without_source)?;
        if let Some(problem) = validity.problem(now).filter(|_| !validity.contains(now)) {
            bail!("`{}` {problem}", path.display());
        }
        let chain = Chain::read(&path).map_err(without_source)?;
        // Browsers ignore the common name.
        ensure!(!chain.hosts().is_empty(), "`{}` names no host; reissue it with a subjectAltName", path.display());
        let authority = find_authority(&chain, ca)?;
        Ok(Self { path, key, authority, chain })
    }

    /// The first name that other machines can use, or else the first one.
    pub(crate) fn default_host(&self) -> anyhow::Result<Host> {
        let hosts = self.chain.hosts().into_iter().filter_map(|name| name.parse().ok());
        hosts.min_by_key(Host::is_loopback).context("the certificate has only wildcards; name the host with --node")
    }

    pub(crate) fn check_host(&self, host: &Host) -> anyhow::Result<()> {
        ensure!(
            self.chain.covers(&host.to_string()),
            "`{}` is not valid for {host}, but only for {}; change --node, or reissue the certificate",
            self.path.display(),
            self.chain.hosts().join(", ")
        );
        Ok(())
    }

    /// The file by which the nodes of a cluster trust each other.
    pub(crate) fn peer_ca(&self) -> anyhow::Result<&Path> {
        match &self.authority {
            Authority::System(file) | Authority::Private(file) => Ok(file),
            Authority::Unknown => match self.chain.check_issuer(&self.path) {
                Ok(()) => Ok(&self.path),
                Err(error) if self.chain.is_authority() => bail!("in a cluster, {error}"),
                Err(_) => bail!("the nodes cannot verify `{}`; {NAME_THE_AUTHORITY}", self.path.display()),
            },
        }
    }

    /// The file that the backend must trust beside the system's roots.
    pub(crate) fn backend_ca(&self) -> Option<&Path> {
        match &self.authority {
            Authority::System(_) => None,
            Authority::Private(file) => Some(file),
            Authority::Unknown => Some(&self.path),
        }
    }
}

fn find_authority(chain: &Chain, ca: Option<&Path>) -> anyhow::Result<Authority> {
    if let Some(ca) = ca {
        chain.check_issuer(ca).map_err(without_source)?;
        return Ok(Authority::Private(absolute(ca)?));
    }
    match openssl_probe::probe().cert_file {
        Some(bundle) if chain.check_issuer(&bundle).is_ok() => Ok(Authority::System(absolute(&bundle)?)),
        _ => Ok(Authority::Unknown),
    }
}

/// The error's text already has its source, which would be printed twice.
fn without_source(error: TlsError) -> anyhow::Error {
    anyhow!("{error}")
}
