//! The CA files of an identity provider and of an authentication service.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::{fs, thread};

use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::oidc::signing::Key;

const CA_FILE: &str = "ca.pem";

/// An HTTPS server that gives every request the same response. An intermediate authority has issued its certificate.
struct Server {
    url: String,
    issuing_ca: String,
}

impl Server {
    fn start(body: String) -> Self {
        let root = CertifiedIssuer::self_signed(authority("root"), KeyPair::generate().unwrap()).unwrap();
        let issuing = CertifiedIssuer::signed_by(authority("issuing"), KeyPair::generate().unwrap(), &root).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &issuing).unwrap();
        let chain = vec![certificate.der().clone(), issuing.der().clone()];
        let builder = ServerConfig::builder_with_provider(ring::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = Arc::new(builder.with_single_cert(chain, key).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                // A broker that distrusts the certificate ends the handshake.
                respond(socket, config.clone(), &body).ok();
            }
        });
        Self { url, issuing_ca: issuing.pem() }
    }
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn another_authority() -> String {
    authority("another").self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
}

fn respond(socket: TcpStream, config: Arc<ServerConfig>, body: &str) -> io::Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), socket);
    for line in BufReader::new(&mut stream).lines() {
        if line?.is_empty() {
            break;
        }
    }
    write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
    stream.flush()
}

fn login(password: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, "phone").login("ann", password)
}

#[test]
fn a_running_node_takes_a_new_file_with_only_the_providers_issuing_authority() {
    let key = Key::new("ES256", "first");
    let provider = Server::start(json!({"keys": [key.jwk()]}).to_string());
    let options = BrokerOptions::new().set("auth.oidc.issuer", "accounts").set("auth.oidc.audience", "chat");
    let options = options.set("auth.oidc.jwks_url", provider.url).set("auth.oidc.ca_file", CA_FILE);
    let broker = Broker::start_with_files(options, |dir| fs::write(dir.join(CA_FILE), another_authority()).unwrap());
    let connect = login(&key.sign(&json!({"iss": "accounts", "aud": "chat", "sub": "ann", "exp": 1e12})));
    assert!(!broker.connect(&connect).is_accepted());
    fs::write(broker.dir().join(CA_FILE), provider.issuing_ca).unwrap();
    eventually("the keys are fetched", || broker.connect(&connect).into_client());
}

#[test]
fn a_services_authority_outlasts_an_unusable_file_and_ends_with_its_removal() {
    let service = Server::start("allow".into());
    let mut options = BrokerOptions::new().set("plugins.enable", ["ciqadamq-auth-http"]);
    for path in ["user", "vhost", "resource", "topic"] {
        options = options.set(&format!("auth_http.{path}_path"), format!("{}/{path}", service.url));
    }
    let options = options.set("auth_http.http_method", "get").set("auth_http.ca_file", CA_FILE);
    let broker = Broker::start_with_files(options, |dir| fs::write(dir.join(CA_FILE), &service.issuing_ca).unwrap());
    broker.connect(&login("secret")).accepted();
    for (contents, is_trusted) in [(String::new(), true), (another_authority(), false), (service.issuing_ca, true)] {
        fs::write(broker.dir().join(CA_FILE), contents).unwrap();
        assert_eq!(broker.connect(&login("secret")).is_accepted(), is_trusted);
    }
    assert!(broker.log().contains("CA file cannot be used"));
}
