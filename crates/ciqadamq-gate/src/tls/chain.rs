//! Judges a server's certificate chain as its clients will, without a connection.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

use super::shared::read_roots;
use super::{TlsError, explain, invalid, read_certs};

/// The certificates that a server presents.
#[derive(Debug)]
pub struct Chain {
    path: PathBuf,
    own: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
}

/// The authorities of a PEM file, as they were when it was read.
#[derive(Debug)]
pub struct Issuers {
    path: PathBuf,
    roots: RootCertStore,
}

impl Issuers {
    /// Reads the file.
    ///
    /// # Errors
    /// If a [`crate::ClientTls`] could not use the file.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        Ok(Self { path: path.into(), roots: read_roots(path)? })
    }
}

impl Chain {
    /// Reads a PEM file that starts with the server's own certificate.
    ///
    /// # Errors
    /// If the file cannot be read, or has no certificate.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let mut intermediates = read_certs("certificate", path)?;
        let own = intermediates.remove(0);
        Ok(Self { path: path.into(), own, intermediates })
    }

    /// The chain that a server has sent in a handshake.
    pub(super) fn presented(own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Self {
        let intermediates = intermediates.iter().cloned().map(CertificateDer::into_owned).collect();
        Self { path: PathBuf::new(), own: own.clone().into_owned(), intermediates }
    }

    /// The DNS names and IP addresses in the subjectAltName extension. A name may start with a wildcard.
    pub fn hosts(&self) -> Vec<String> {
        let names = self.decoded().and_then(|own| own.tbs_certificate().get_extension::<SubjectAltName>().ok()?);
        names.iter().flat_map(|(_, names)| &names.0).filter_map(host_of).collect()
    }

    /// Whether the certificate is valid for this DNS name or IP address. An IPv6 address may have brackets.
    pub fn covers(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host.trim_matches(['[', ']'])) else { return false };
        ParsedCertificate::try_from(&self.own).and_then(|own| verify_server_name(&own, &name)).is_ok()
    }

    /// Whether the server's own certificate is that of an authority, as `openssl req -x509` makes it by default.
    /// rustls accepts no such server.
    pub fn is_authority(&self) -> bool {
        let found = self.decoded().and_then(|own| own.tbs_certificate().get_extension::<BasicConstraints>().ok()?);
        found.is_some_and(|(_, constraints)| constraints.ca)
    }

    /// Checks that the chain leads to an authority in the PEM file `ca`.
    ///
    /// # Errors
    /// If that file is unusable, or a [`crate::ClientTls`] with it would refuse the chain now for any host.
    pub fn check_issuer(&self, ca: &Path) -> Result<(), TlsError> {
        self.check_against(&Issuers::read(ca)?)
    }

    /// Like [`Self::check_issuer`], with a file that has been read.
    pub fn check_against(&self, issuers: &Issuers) -> Result<(), TlsError> {
        let Issuers { path: ca, roots } = issuers;
        let algorithms = ring::default_provider().signature_verification_algorithms.all;
        let verified = ParsedCertificate::try_from(&self.own).and_then(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, roots, &self.intermediates, UnixTime::now(), algorithms)
        });
        let reason = match verified {
            Ok(()) => return Ok(()),
            Err(_) if self.is_authority() => {
                "it is a CA certificate; reissue it with `basicConstraints=CA:FALSE`".into()
            }
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
                format!(
                    "no authority in `{}` has issued it; use its root's file, and a chain with all intermediates",
                    ca.display()
                )
            }
            Err(error) => explain(&error),
        };
        Err(invalid("certificate", &self.path, reason))
    }

    fn decoded(&self) -> Option<CertificateInner<Raw>> {
        CertificateInner::from_der(&self.own).ok()
    }
}

fn host_of(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}
