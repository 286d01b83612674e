//! The certificate that the brokers of one run present, and a client that trusts it.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rcgen::{CertifiedKey, KeyPair};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

const NAME: &str = "localhost";

static IDENTITY: LazyLock<Result<Identity, String>> =
    LazyLock::new(|| Identity::new().map_err(|error| error.to_string()));

struct Identity {
    issued: CertifiedKey<KeyPair>,
    connector: TlsConnector,
}

impl Identity {
    fn new() -> anyhow::Result<Self> {
        let issued = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone())?;
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        Ok(Self { issued, connector: Arc::new(config).into() })
    }

    fn get() -> io::Result<&'static Self> {
        IDENTITY.as_ref().map_err(|error| io::Error::other(error.clone()))
    }
}

/// Writes the certificate and its key into one PEM file that only its owner can read.
pub fn write_identity(dir: &Path, name: &str) -> io::Result<()> {
    let issued = &Identity::get()?.issued;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    write!(file, "{}{}", issued.cert.pem(), issued.signing_key.serialize_pem())?;
    file.persist(dir.join(name))?;
    Ok(())
}

/// Runs the handshake.
pub async fn connect(socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    Identity::get()?.connector.connect(NAME.try_into().map_err(io::Error::other)?, socket).await
}
