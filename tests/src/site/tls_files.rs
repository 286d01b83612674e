//! The certificate files of a server.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use tempfile::NamedTempFile;

/// The contents of the files, in PEM format.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// the server's certificate, and its intermediates
    pub chain: String,
    /// the private key
    pub key: String,
    /// the certificate of a private authority
    pub ca: Option<String>,
}

impl TlsFiles {
    /// The path of the chain, below the directory of [`Self::install`].
    pub const CHAIN: &str = "tls/fullchain.pem";
    /// The path of the key.
    pub const KEY: &str = "tls/privkey.pem";
    /// The path of the authority's certificate.
    pub const CA: &str = "tls/ca.pem";

    /// An ECDSA certificate for these hosts, from a new private authority.
    pub fn issue(hosts: &[&str]) -> Self {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        authority.distinguished_name.push(DnType::CommonName, "Chat authority");
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();

        let mut server = CertificateParams::new(hosts.iter().copied().map(String::from).collect::<Vec<_>>()).unwrap();
        // Python requires it since 3.13.
        server.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().unwrap();
        let chain = server.signed_by(&key, &authority).unwrap().pem();
        Self { chain, key: key.serialize_pem(), ca: Some(authority.pem()) }
    }

    /// Writes the files below `dir`, for their owner only. Each replaces an earlier one by a rename, as in a renewal.
    pub fn install(&self, dir: &Path) {
        let ca = self.ca.as_ref().map(|ca| (Self::CA, ca));
        for (name, text) in ca.into_iter().chain([(Self::KEY, &self.key), (Self::CHAIN, &self.chain)]) {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let mut file = NamedTempFile::new_in(dir).unwrap();
            file.write_all(text.as_bytes()).unwrap();
            file.persist(path).unwrap();
        }
    }
}
