//! The `openssl` command cannot present a certificate without its key, so this test uses rustls as the client.

use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::x509::{X509, X509Name};
use rcgen::KeyPair;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ALL_VERSIONS, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

fn self_signed_v1(key: &KeyPair) -> X509 {
    let key = PKey::private_key_from_pkcs8(key.serialized_der()).unwrap();
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_text("CN", "device").unwrap();
    let name = name.build();
    let mut certificate = X509::builder().unwrap();
    certificate.set_subject_name(&name).unwrap();
    certificate.set_issuer_name(&name).unwrap();
    certificate.set_not_before(&Asn1Time::from_unix(0).unwrap()).unwrap();
    certificate.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
    certificate.set_pubkey(&key).unwrap();
    certificate.sign(&key, MessageDigest::sha256()).unwrap();
    certificate.build()
}

fn private(key: &KeyPair) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(key.serialize_der().into())
}

#[tokio::test]
async fn a_v1_certificate_needs_its_own_key() {
    let [own_key, other_key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let certificate = self_signed_v1(&own_key);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificate.to_pem().unwrap()).unwrap();
    let certificate = CertificateDer::from(certificate.to_der().unwrap());
    assert!(is_old_version(&certificate));

    let provider = Arc::new(ring::default_provider());
    let identity = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    let server = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
    let server = server.with_client_cert_verifier(crate::tls::client_verifier(file.path(), provider.clone()).unwrap());
    let server = server.with_single_cert(vec![identity.cert.der().clone()], private(&identity.signing_key)).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone()).unwrap();

    for version in ALL_VERSIONS {
        for (key, is_accepted) in [(&own_key, true), (&other_key, false)] {
            let signer = provider.key_provider.load_private_key(private(key)).unwrap();
            let presented = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], signer));
            let client =
                ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[version]).unwrap();
            let client = client.with_root_certificates(roots.clone()).with_client_cert_resolver(Arc::new(presented));
            let (near, far) = tokio::io::duplex(65_536);
            let connecting = TlsConnector::from(Arc::new(client)).connect("localhost".try_into().unwrap(), near);
            let (_client, accepted) = tokio::join!(connecting, acceptor.accept(far));
            assert_eq!(accepted.is_ok(), is_accepted, "{version:?}: {:?}", accepted.err());
        }
    }
}
