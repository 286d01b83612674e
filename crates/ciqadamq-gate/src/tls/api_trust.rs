//! Verifies the certificate of another node's API, or of a proxy in front of it.
//!
//! The first rule is that of the links and of [`crate::Chain`], so a certificate that passes a check passes here. If it
//! fails, OpenSSL judges, because a proxy may have a certificate that rustls accepts from no server: a self-signed
//! authority, X.509 v1, or one that has its host only as the common name.

use std::fmt;
use std::sync::Arc;

use rustls_native_certs::load_native_certs;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, ring};
#[cfg(not(feature = "openssl"))]
use tokio_rustls::rustls::crypto::{ring as signatures, verify_tls12_signature, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
// Unlike ring, aws-lc verifies the signatures of a proxy that has a P-521 key.
#[cfg(feature = "openssl")]
use {
    super::legacy::{Authorities, Role, verify_tls12_signature, verify_tls13_signature},
    super::system_roots::{SystemRoots, Verdict},
    tokio_rustls::rustls::CertificateError,
    tokio_rustls::rustls::crypto::aws_lc_rs as signatures,
};

/// Client settings that trust the authorities in this PEM text, and the system's roots.
pub(super) fn client_config(pem: Option<&[u8]>) -> Result<ClientConfig, String> {
    let listed =
        pem.map(ciqadamq_os::pem::certificates).transpose().map_err(|error| error.to_string())?.unwrap_or_default();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    if pem.is_some() && roots.is_empty() {
        return Err("holds no certificate".into());
    }
    let has_openssl_roots = cfg!(all(feature = "openssl", not(any(windows, target_os = "macos"))));
    let system = if has_openssl_roots { Vec::new() } else { load_native_certs().certs };
    roots.add_parsable_certificates(system.iter().cloned());
    let verifier = ApiTrust {
        roots,
        #[cfg(feature = "openssl")]
        legacy: Authorities::new([listed, system].concat()),
        #[cfg(feature = "openssl")]
        system: has_openssl_roots.then(SystemRoots::default),
        algorithms: signatures::default_provider().signature_verification_algorithms,
    };
    with_verifier(Arc::new(verifier))
}

/// A verifier with the same rules that trusts only these authorities.
pub(super) fn trusting_only(listed: Vec<CertificateDer<'static>>) -> Arc<dyn ServerCertVerifier> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    Arc::new(ApiTrust {
        roots,
        #[cfg(feature = "openssl")]
        legacy: Authorities::new(listed),
        #[cfg(feature = "openssl")]
        system: None,
        algorithms: signatures::default_provider().signature_verification_algorithms,
    })
}

pub(super) fn with_verifier(verifier: Arc<dyn ServerCertVerifier>) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

struct ApiTrust {
    roots: RootCertStore,
    #[cfg(feature = "openssl")]
    legacy: Authorities,
    #[cfg(feature = "openssl")]
    system: Option<SystemRoots>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ApiTrust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            verify_server_name(&parsed, name)
        });
        #[cfg(feature = "openssl")]
        let verdict = verdict.or_else(|error| {
            let fault = self.legacy.fault_of_chain(Role::Server(name), certificate, intermediates);
            if matches!(fault, Ok(None)) {
                return Ok(());
            }
            match self.system.as_ref().and_then(|system| system.judge(name, certificate, intermediates).ok()) {
                Some(Verdict::Accepted) => Ok(()),
                // rustls lacks these roots, so its error would blame the issuer.
                Some(Verdict::WrongName) => Err(CertificateError::NotValidForName.into()),
                Some(Verdict::Refused) | None => Err(error),
            }
        });
        verdict.map(|()| ServerCertVerified::assertion())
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
        self.algorithms.supported_schemes()
    }
}

impl fmt::Debug for ApiTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiTrust").field("roots", &self.roots).finish_non_exhaustive()
    }
}
