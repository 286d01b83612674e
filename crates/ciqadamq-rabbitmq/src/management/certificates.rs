//! `/api/health/checks/certificate-expiration`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use ciqadamq_os::pem;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

use super::Call;
use super::node::{failed, name, passed};
use super::reply::{Reply, Response};

const DAY_SECS: u64 = 24 * 3600;

impl Call {
    /// Fails if a certificate of a TLS listener expires within this time, or cannot be read.
    pub(super) async fn certificate_check(&self, within: &str, unit: &str) -> Response {
        let days = match unit {
            "days" => 1,
            "weeks" => 7,
            "months" => 30,
            "years" => 365,
            _ => return Err(Reply::bad_request("the unit must be days, weeks, months or years")),
        };
        let count: u32 = within.parse().map_err(|_| Reply::bad_request("the period must be a whole number"))?;
        let deadline = UnixTime::now().as_secs() + u64::from(count) * days * DAY_SECS;
        let app = Arc::clone(&self.app);
        let check = move || {
            let node = name(app.scx.node.id());
            let expired = app.listener.node.certificates.iter().filter_map(|path| match expiry(path) {
                Ok(at) => (at <= deadline).then(|| json!({"node": node, "certfile": path, "expires_at": at})),
                Err(error) => Some(json!({"node": node, "certfile": path, "error": error.to_string()})),
            });
            expired.collect::<Vec<_>>()
        };
        match &spawn_blocking(check).await.map_err(Reply::unavailable)?[..] {
            [] => passed(),
            expired => failed(json!({"reason": "Certificates expiring", "expired": expired})),
        }
    }
}

/// When the first certificate of a chain expires, in Unix seconds.
fn expiry(path: &Path) -> anyhow::Result<u64> {
    let mut earliest = None;
    for certificate in pem::certificates(&pem::read(path)?)? {
        let at = not_after(&certificate)?;
        earliest = Some(earliest.map_or(at, |other: u64| other.min(at)));
    }
    earliest.ok_or_else(|| anyhow::anyhow!("the file has no certificate"))
}

/// rustls shows the date only in an error, so this verifies the certificate at a time when every one has expired.
fn not_after(certificate: &CertificateDer<'_>) -> anyhow::Result<u64> {
    let end_of_time = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let parsed = ParsedCertificate::try_from(certificate)?;
    match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], end_of_time, &[]) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => Ok(not_after.as_secs()),
        _ => bail!("a certificate has no valid expiry date"),
    }
}
