//! The secret, HTTPS, and who may read a group.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener};
use std::path::Path;
use std::sync::Arc;

use ciqadamq_tests::vault::Hyperion;
use ciqadamq_tests::{TlsFiles, Version};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;

const TOPIC_FILTER_INVALID: u8 = 0x8F;
pub const NEXT_SECRET: &str = "whsec_dGhlIHNlY29uZCBzZWNyZXQgb2YgdGhlc2UgdGVzdHM=";

#[test]
fn messages_wait_for_a_secret_file_and_both_values_sign_after_its_rotation() {
    let app = Application::start();
    let options =
        app.options().unset("http_groups.app.secret").set("secrets.provider", "files").set("secrets.dir", ".");
    let broker = Broker::start(options);
    let store = |value: &str| fs::write(broker.dir().join("webhook-secret-app"), format!("{value}\r\n")).unwrap();
    let mut ann = phone(&broker, "ann");
    send(&mut ann, 0..1);
    expect_status(&broker, "bridge", TITLE, &["has no secret", "webhook-secret-app", "WEBHOOK_SECRET_APP"]);
    store("this-is-long-enough-but-not-base64");
    let said = broker.cli("secrets check", 1);
    assert!(said.contains("24 to 64 bytes") && !said.contains("long-enough"), "{said}");
    assert!(app.requests().is_empty());

    store(SECRET);
    assert!(app.accepted(1)[0].is_signed_with(SECRET));
    store(NEXT_SECRET);
    app.respond(only_next_secret);
    send(&mut ann, 1..2);
    assert!(app.accepted(2)[1].is_signed_with(SECRET));
    wait_for_no_problem(&broker);
    assert!([SECRET, NEXT_SECRET].iter().all(|secret| !broker.log().contains(&secret[6..])));
}

#[test]
fn two_values_in_a_file_sign_across_a_restart_until_one_is_removed() {
    let app = Application::start();
    app.respond(only_first_secret);
    let options =
        app.options().unset("http_groups.app.secret").set("secrets.provider", "files").set("secrets.dir", ".");
    let store = |dir: &Path, text: &str| fs::write(dir.join("webhook-secret-app"), text).unwrap();
    let mut broker = Broker::start_with_files(options, |dir| store(dir, SECRET));
    let ann = broker.user("ann");
    let both = format!("\u{feff}{NEXT_SECRET} \r\n\r\n# until the application has the new one\r\n {SECRET}\r\n");
    broker.expect_log("secret changed", || store(broker.dir(), &both));
    let mut sent = 0;
    eventually("the new value signs", || {
        send(&mut broker.clean_client(&ann, "ann"), 0..1);
        sent += 1;
        app.accepted(sent)[sent - 1].is_signed_with(NEXT_SECRET).then_some(())
    });
    assert_eq!(count_signatures(&app.accepted(sent)[sent - 1]), 2, "the overlap adds no second copy of the old value");

    broker.set("api.token_overlap_secs", 0);
    broker.restart();
    let mut phone = broker.clean_client(&ann, "ann");
    send(&mut phone, 1..2);
    let request = &app.wait_for(1, |request| request.json["payload"] == "1" && request.status == Some(200))[0];
    assert!(request.is_signed_with(NEXT_SECRET));

    app.respond(|request| if request.is_signed_with(SECRET) { Some(400) } else { only_next_secret(request) });
    store(broker.dir(), NEXT_SECRET);
    send(&mut phone, 2..3);
    let request = &app.wait_for(1, |request| request.json["payload"] == "2" && request.status == Some(200))[0];
    assert_eq!(count_signatures(request), 1);
}

#[test]
fn the_section_a_variable_and_a_vault_can_each_hold_two_values() {
    let vault = Hyperion::start(&[("ciqada/webhook-secret-app", &format!("{SECRET}\n{NEXT_SECRET}\n"))]);
    let sources: [&dyn Fn(BrokerOptions) -> BrokerOptions; 3] = [
        &|options| options.set("http_groups.app.secret", [SECRET, NEXT_SECRET]),
        &|options| options.env("WEBHOOK_SECRET_APP", &format!("{SECRET}, {NEXT_SECRET}")),
        &|options| options.env("VAULT_ADDR", &vault.url()),
    ];
    for with_source in sources {
        let app = Application::start();
        let broker = Broker::start(with_source(app.options()));
        send(&mut phone(&broker, "ann"), 0..1);
        let request = &app.accepted(1)[0];
        assert!(request.is_signed_with(SECRET) && request.is_signed_with(NEXT_SECRET));
    }
}

#[test]
fn a_refusal_makes_the_node_ask_its_vault_and_the_old_value_ends_with_the_overlap() {
    const NAME: &str = "ciqada/webhook-secret-app";
    let app = Application::start();
    app.respond(only_next_secret);
    let vault = Hyperion::start(&[(NAME, SECRET)]);
    let options = app.options().unset("http_groups.app.secret").set("api.token_overlap_secs", 0);
    let broker = Broker::start(options.env("VAULT_ADDR", &vault.url()));
    vault.put(NAME, NEXT_SECRET);
    send(&mut phone(&broker, "ann"), 0..1);
    assert!(!app.accepted(1)[0].is_signed_with(SECRET));
    assert!(app.requests()[0].is_signed_with(SECRET));
}

#[test]
fn https_needs_the_private_authority_and_a_variable_overrides_the_secret() {
    let (authority, server) = issue_certificate();
    let app = Application::down();
    app.listen(Some(server));
    let options = app.options().set("http_groups.app.url", format!("https://{}", app.addr));
    let mut broker = Broker::start(options.env("WEBHOOK_SECRET_APP", NEXT_SECRET));
    send(&mut phone(&broker, "ann"), 0..1);
    expect_status(&broker, "bridge", TITLE, &["certificate", "ca_file"]);
    assert!(app.requests().is_empty());

    fs::write(broker.dir().join("ca.pem"), authority).unwrap();
    broker.set("http_groups.app.ca_file", "ca.pem");
    broker.restart();
    assert!(app.accepted(1)[0].is_signed_with(NEXT_SECRET));
}

#[test]
fn a_body_without_a_length_may_end_without_close_notify() {
    let (authority, server) = issue_certificate();
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&ca_file, authority).unwrap();
    let app = Application::down();
    let listener = TcpListener::bind(app.addr).unwrap();
    let options = app.options().set("http_groups.app.url", format!("https://{}", app.addr));
    let broker = Broker::start(options.set("http_groups.app.ca_file", ca_file.path().display().to_string()));
    send(&mut phone(&broker, "ann"), 0..1);
    let mut stream = StreamOwned::new(ServerConnection::new(server).unwrap(), listener.accept().unwrap().0);
    BufReader::new(&mut stream).skip_until(b'}').unwrap();
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok").unwrap();
    stream.sock.shutdown(Shutdown::Write).unwrap();
    eventually("the message is acknowledged", || (count_requests(&broker, "ok") == 1).then_some(()));
}

#[test]
fn no_client_joins_or_declares_the_group_and_a_deleted_one_comes_back() {
    const PATH: &str = "/api/v1/groups/http%2Bapp%2Fchatsync";
    let app = Application::start();
    let broker = Broker::start(app.options());
    let root = broker.superuser("root");
    assert!(!broker.connect(&root.connect(Version::V5, &format!("$bridge/{GROUP}"))).is_accepted());
    let codes = broker.clean_client(&root, "worker").try_subscribe(&[(&format!("$share/{GROUP}"), 1)]);
    assert_eq!(codes, [TOPIC_FILTER_INVALID]);
    assert_eq!(broker.rest.put(PATH, &json!({"work": false})).status, 400);

    assert!(broker.rest.delete(PATH).status < 300);
    eventually("the reader is back", || (broker.rest.group(SHARE_NAME)["online"] == 1).then_some(()));
    send(&mut phone(&broker, "ann"), 0..1);
    assert_eq!(texts_of("ann", &app.accepted(1)), ["0"]);
}

fn count_signatures(request: &Request) -> usize {
    request.headers["webhook-signature"].split(' ').count()
}

fn only_first_secret(request: &Request) -> Option<u16> {
    Some(if request.is_signed_with(SECRET) { 200 } else { 401 })
}

fn only_next_secret(request: &Request) -> Option<u16> {
    Some(if request.is_signed_with(NEXT_SECRET) { 200 } else { 400 })
}

/// A new authority in PEM format, and a server whose certificate it has signed.
fn issue_certificate() -> (String, Arc<ServerConfig>) {
    let TlsFiles { chain, key, ca } = TlsFiles::issue(&["127.0.0.1"]);
    let certificate = CertificateDer::from_pem_slice(chain.as_bytes()).unwrap();
    let server = ServerConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
    (ca.unwrap(), server.unwrap().into())
}
