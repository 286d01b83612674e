//! Verifies a server that the broker calls against the authorities in a `ca_file`.
//!
//! reqwest's own verifier needs the root of a chain, and keeps its authorities for ever. This one also accepts the
//! issuing authority alone, and follows the file. It reads the file for each handshake, which costs far less than the
//! handshake and needs no task.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ciqadamq_os::pem;
use parking_lot::Mutex;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tracing::{info, warn};

use super::api_trust::{trusting_only, with_verifier};

/// Client settings that trust only the authorities in a PEM file. A replaced file applies to the next connection. While
/// the file is unusable, the last usable one stays in force.
///
/// # Errors
/// The reason why the file is unusable now, without its path.
pub fn ca_file_config(path: &Path) -> Result<ClientConfig, String> {
    let contents = read(path)?;
    let verifier = trusting_only(pem::authorities(&contents)?);
    let state = Mutex::new(State { contents: Ok(contents), verifier });
    let mut config = with_verifier(Arc::new(CaFile { path: path.into(), state }))?;
    // A resumed session shows no certificate, so it would outlast the removal of its authority.
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[derive(Debug)]
struct CaFile {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The result of the last read, so that each change is parsed and logged once.
    contents: Result<Vec<u8>, String>,
    verifier: Arc<dyn ServerCertVerifier>,
}

impl CaFile {
    fn follow_file(&self) {
        let contents = read(&self.path);
        let mut state = self.state.lock();
        if state.contents == contents {
            return;
        }
        let path = self.path.display();
        match contents.clone().and_then(|raw| pem::authorities(&raw)) {
            Ok(authorities) => {
                state.verifier = trusting_only(authorities);
                info!(%path, "CA file reloaded");
            }
            Err(reason) => warn!(%path, reason, "CA file cannot be used; its previous authorities stay in force"),
        }
        state.contents = contents;
    }

    fn verifier(&self) -> Arc<dyn ServerCertVerifier> {
        self.state.lock().verifier.clone()
    }
}

impl ServerCertVerifier for CaFile {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.follow_file();
        self.verifier().verify_server_cert(certificate, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier().supported_verify_schemes()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    pem::read(path).map_err(|error| error.to_string())
}
