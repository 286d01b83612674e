//! The certificate files that a configuration names.

use std::path::PathBuf;

use ciqadamq_gate::{TlsError, Validity};

use super::Config;

/// A file with a server's certificate chain, or with trusted authorities.
#[derive(Debug, Clone)]
pub struct CertificateFile {
    /// The key that names it.
    pub key: &'static str,
    /// Its path.
    pub path: PathBuf,
    is_chain: bool,
}

impl CertificateFile {
    /// Reads the file.
    pub fn validity(&self) -> Result<Validity, TlsError> {
        if self.is_chain { Validity::of_chain(&self.path) } else { Validity::of_authorities(&self.path) }
    }
}

impl Config {
    /// The certificate files of the listeners and of the links between nodes.
    pub fn certificate_files(&self) -> Vec<CertificateFile> {
        let file = |key, path: &Option<PathBuf>, is_chain| Some(CertificateFile { key, path: path.clone()?, is_chain });
        let files = [
            file("mqtt.tls_cert", &self.mqtt.tls_cert, true),
            file("mqtt.tls_client_ca", &self.mqtt.tls_client_ca, false),
            file("api.tls_cert", &self.api.tls_cert, true),
            file("rabbitmq.management_tls_cert", &self.rabbitmq.management_tls_cert, true),
            file("cluster.peer_ca", &self.cluster.peer_ca, false),
        ];
        files.into_iter().flatten().collect()
    }
}
