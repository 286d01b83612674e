//! TLS settings that can be replaced while they are in use. Open connections keep the old ones.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector};

use super::{TlsError, api_trust, invalid, read_certs};

/// A connection with or without TLS. Flush it after writing.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// The accepting side. Clones share their settings.
#[derive(Debug, Clone)]
pub struct ServerTls(Arc<RwLock<Arc<ServerConfig>>>);

impl ServerTls {
    /// Takes the result of [`crate::tls_config`].
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self(Arc::new(RwLock::new(config)))
    }

    /// Applies to the following handshakes. Earlier TLS sessions cannot be resumed.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        *self.0.write() = config;
    }

    /// Runs the handshake. The caller limits its time.
    pub fn accept<S: Duplex>(&self, socket: S) -> Accept<S> {
        TlsAcceptor::from(self.config(None)).accept(socket)
    }

    /// The settings for one handshake. With a limit, no record carries more data than that, not even in the handshake.
    pub(crate) fn config(&self, record_bytes_max: Option<usize>) -> Arc<ServerConfig> {
        const HEADER_BYTES: usize = 5;
        let mut config = self.0.read().clone();
        if let Some(bytes) = record_bytes_max {
            Arc::make_mut(&mut config).max_fragment_size = Some(bytes.clamp(32, 16_384) + HEADER_BYTES);
        }
        config
    }
}

/// The connecting side. Clones share their settings.
#[derive(Debug, Clone)]
pub struct ClientTls(Arc<RwLock<Arc<ClientConfig>>>);

impl ClientTls {
    /// Trusts only the authorities in this PEM file.
    pub fn new(ca: &Path) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(RwLock::new(trusting(ca)?))))
    }

    /// For calls to a node's API: accepts all that [`Self::new`] does with these PEM authorities, and trusts the
    /// system's roots too. With the feature `openssl`, it also accepts the older kinds of certificate that a proxy may have.
    /// Blocks while it reads those roots.
    ///
    /// # Errors
    /// If the text has no usable certificate.
    pub fn with_system_roots(authorities: Option<&[u8]>) -> io::Result<Self> {
        let config = api_trust::client_config(authorities).map_err(io::Error::other)?;
        Ok(Self(Arc::new(RwLock::new(Arc::new(config)))))
    }

    /// Replaces the authorities. An error leaves them as they are.
    pub fn reload(&self, ca: &Path) -> Result<(), TlsError> {
        let config = trusting(ca)?;
        *self.0.write() = config;
        Ok(())
    }

    /// Runs the handshake. The certificate must name `host`, a DNS name or an IP address. The caller limits the time.
    pub async fn connect(&self, host: &str, socket: impl Duplex + 'static) -> io::Result<Box<dyn Duplex>> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.0.read().clone());
        Ok(Box::new(connector.connect(name, socket).await?))
    }
}

pub(super) fn read_roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for ca in read_certs("CA", path)? {
        roots.add(ca).map_err(|error| invalid("CA", path, error))?;
    }
    Ok(roots)
}

fn trusting(path: &Path) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = read_roots(path)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| invalid("CA", path, error))?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}
