//! Accepts the [legacy](super::legacy) certificates of clients, because devices keep their certificates for years.

use std::fmt;
use std::sync::Arc;

use openssl::x509::X509VerifyResult;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::legacy::{Authorities, Role, is_old_version, verify_tls12_signature, verify_tls13_signature};

/// Leaves every other certificate to rustls.
pub(super) struct LegacyClients {
    standard: Arc<dyn ClientCertVerifier>,
    listed: Authorities,
    algorithms: WebPkiSupportedAlgorithms,
}

impl LegacyClients {
    /// `listed` are the certificates of the CA file.
    pub(super) fn new(
        standard: Arc<dyn ClientCertVerifier>,
        listed: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { standard, listed: Authorities::new(listed), algorithms }
    }
}

impl ClientCertVerifier for LegacyClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verdict = self.standard.verify_client_cert(certificate, intermediates, now);
        if verdict.is_ok() || !is_old_version(certificate) && self.listed.find(certificate).is_none() {
            return verdict;
        }
        let fault = self.listed.fault_of_chain(Role::Client, certificate, intermediates);
        match fault.map_err(|_| CertificateError::BadEncoding)? {
            None => Ok(ClientCertVerified::assertion()),
            Some(fault) => Err(CertificateError::Other(OtherError(Arc::new(Fault(fault)))).into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

impl fmt::Debug for LegacyClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LegacyClients").field("standard", &self.standard).finish_non_exhaustive()
    }
}

/// OpenSSL's reason for a refusal. rustls prints it with `Debug`.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Fault(X509VerifyResult);

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
