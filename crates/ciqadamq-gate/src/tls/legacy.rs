//! Verifies with OpenSSL the certificates that rustls cannot, such as X.509 v1, and a self-signed one that is in the CA
//! file. Both are what the `openssl` command makes by default.

use std::cmp::Ordering;

use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509PurposeId, X509Ref, X509StoreContext, X509VerifyResult};
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::{EndEntityCert, RawPublicKeyEntity};

/// OpenSSL's level for 112 bits. Like rustls, it refuses SHA-1 and RSA keys under 2,048 bits.
const SECURITY_LEVEL: i32 = 2;
/// The most authorities of one name that are tried for a certificate. rustls has the same limit.
const NAMESAKES_MAX: usize = 100;

/// The trusted certificates.
pub(super) struct Authorities(Vec<(CertificateDer<'static>, X509)>);

/// The side that presents a certificate.
#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    Client,
    Server(&'a ServerName<'a>),
}

impl Authorities {
    pub(super) fn new(listed: Vec<CertificateDer<'static>>) -> Self {
        // A certificate that OpenSSL cannot read must not stop the others.
        Self(listed.into_iter().filter_map(|der| X509::from_der(&der).ok().map(|parsed| (der, parsed))).collect())
    }

    pub(super) fn find(&self, certificate: &CertificateDer<'_>) -> Option<&X509> {
        self.0.iter().find(|(der, _)| der == certificate).map(|(_, parsed)| parsed)
    }

    /// Returns OpenSSL's reason if it refuses the chain.
    ///
    /// OpenSSL tries only the first authority that has the issuer's name, so it is given one authority at a time.
    pub(super) fn fault_of_chain(
        &self,
        role: Role<'_>,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<Option<X509VerifyResult>, ErrorStack> {
        let mut chain = Stack::new()?;
        if let Some(listed) = self.find(certificate) {
            return fault_under(Some(listed), role, listed, &chain);
        }
        for intermediate in intermediates {
            chain.push(X509::from_der(intermediate)?)?;
        }
        let certificate = X509::from_der(certificate)?;
        let issuers: Vec<_> = chain.iter().chain([&*certificate]).map(X509Ref::issuer_name).collect();
        let is_issuer = |authority: &&X509| {
            issuers.iter().any(|name| name.try_cmp(authority.subject_name()).is_ok_and(Ordering::is_eq))
        };
        let mut reported = None;
        for authority in self.0.iter().map(|(_, parsed)| parsed).filter(is_issuer).take(NAMESAKES_MAX) {
            let Some(fault) = fault_under(Some(authority), role, &certificate, &chain)? else { return Ok(None) };
            // The fault under the real issuer says more than a namesake's wrong signature.
            if reported.is_none() || has_signed(authority, &certificate) {
                reported = Some(fault);
            }
        }
        if reported.is_some() { Ok(reported) } else { fault_under(None, role, &certificate, &chain) }
    }
}

/// Like rustls's function of this name, but also for X.509 v1.
pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if EndEntityCert::try_from(certificate).is_ok() {
        return crypto::verify_tls12_signature(message, certificate, signed, supported);
    }
    let key = public_key(certificate)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    // In TLS 1.2 a scheme does not name the curve, so it can stand for several algorithms.
    let schemes = supported.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
    if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Like rustls's function of this name, but also for X.509 v1.
pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if EndEntityCert::try_from(certificate).is_ok() {
        return crypto::verify_tls13_signature(message, certificate, signed, supported);
    }
    crypto::verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, supported)
}

pub(super) fn is_old_version(certificate: &CertificateDer<'_>) -> bool {
    matches!(EndEntityCert::try_from(certificate), Err(webpki::Error::UnsupportedCertVersion))
}

/// Passes a verdict on. A negative one leaves errors on the thread, which would end the next TLS connection that reads there.
pub(super) fn without_errors(is_valid: bool) -> bool {
    drop(ErrorStack::get());
    is_valid
}

/// Verifies a certificate with at most one trusted authority.
fn fault_under(
    authority: Option<&X509>,
    role: Role<'_>,
    certificate: &X509,
    intermediates: &Stack<X509>,
) -> Result<Option<X509VerifyResult>, ErrorStack> {
    let parameters = parameters(role)?;
    let mut store = X509StoreBuilder::new()?;
    store.set_param(&parameters)?;
    if let Some(authority) = authority {
        store.add_cert(authority.clone())?;
    }
    X509StoreContext::new()?.init(&store.build(), certificate, intermediates, |context| {
        Ok((!without_errors(context.verify_cert()?)).then(|| context.error()))
    })
}

pub(super) fn parameters(role: Role<'_>) -> Result<X509VerifyParam, ErrorStack> {
    let mut parameters = X509VerifyParam::new()?;
    parameters.set_auth_level(SECURITY_LEVEL);
    // As in rustls, an intermediate authority in the file needs no root.
    parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    match role {
        Role::Client => parameters.set_purpose(X509PurposeId::SSL_CLIENT)?,
        Role::Server(name) => {
            parameters.set_purpose(X509PurposeId::SSL_SERVER)?;
            parameters.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
            match name {
                ServerName::IpAddress(address) => parameters.set_ip((*address).into())?,
                name => parameters.set_host(&name.to_str())?,
            }
        }
    }
    Ok(parameters)
}

fn has_signed(authority: &X509, certificate: &X509) -> bool {
    authority.public_key().and_then(|key| certificate.verify(&key)).is_ok_and(without_errors)
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = X509::from_der(certificate).and_then(|certificate| certificate.public_key()?.public_key_to_der());
    key.map(Into::into).map_err(|_| CertificateError::BadEncoding)
}
