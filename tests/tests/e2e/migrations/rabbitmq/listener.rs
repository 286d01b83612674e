//! TLS, PROXY protocol and connection limits on the management port.

use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, compatible, definitions, import, import_admin};
use ciqadamq_tests::{Broker, WAIT, eventually, free_addresses, programs, request};
use serde_json::Value;

/// Writes the files `cert` and `key`. The certificate is self-signed, so a client can trust that file.
fn issue(dir: &Path) {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(dir.join("cert"), issued.cert.pem()).unwrap();
    fs::write(dir.join("key"), issued.signing_key.serialize_pem()).unwrap();
    fs::set_permissions(dir.join("key"), Permissions::from_mode(0o600)).unwrap();
}

/// `None` unless the API presents the certificate in the file `cert`.
fn get_over_tls(broker: &Broker, addr: SocketAddr, path: &str) -> Option<Value> {
    let mut curl = programs::find("curl");
    curl.args(["--silent", "--fail", "--noproxy", "*", "--cacert"]).arg(broker.dir().join("cert"));
    curl.args(["--user", &format!("{ADMIN}:{PASSWORD}"), &format!("https://{addr}/api/{path}")]);
    let output = curl.output().unwrap();
    output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap())
}

/// Sends a request as a proxy would. Returns the open connection, and the status unless the connection was closed.
fn whoami(addr: SocketAddr, source: Option<&str>, user: &str) -> (TcpStream, Option<u16>) {
    let header = source.map(|source| format!("PROXY TCP4 {source} 192.0.2.1 4000 15672\r\n")).unwrap_or_default();
    let login = BASE64_STANDARD.encode(format!("{user}:{PASSWORD}"));
    let text = format!("{header}GET /api/whoami HTTP/1.1\r\nHost: broker\r\nAuthorization: Basic {login}\r\n\r\n");
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(WAIT)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    let mut start = [0; "HTTP/1.1 200".len()];
    let status = stream.read_exact(&mut start).ok().map(|()| String::from_utf8_lossy(&start[9..]).parse().unwrap());
    (stream, status)
}

#[test]
fn the_management_api_serves_https_and_renews_its_certificate() {
    let [addr] = free_addresses();
    let options = compatible()
        .set("rabbitmq.management_addr", addr.to_string())
        .set("rabbitmq.management_tls_cert", "cert")
        .set("rabbitmq.management_tls_key", "key");
    let broker = Broker::start_with_files(options, issue);
    import_admin(&broker);

    let overview = get_over_tls(&broker, addr, "overview").unwrap();
    let listeners = overview["listeners"].as_array().unwrap();
    assert!(listeners.iter().any(|one| one["protocol"] == "https" && one["port"] == addr.port()), "{listeners:?}");
    assert!(request(addr, "GET", "/api/whoami", &[], None).is_err(), "the port serves plain HTTP");

    issue(broker.dir());
    let caller = eventually("the new certificate is served", || get_over_tls(&broker, addr, "whoami"));
    assert_eq!(caller["name"], ADMIN);
}

#[test]
fn a_proxy_header_names_the_caller_of_the_management_api() {
    let [addr] = free_addresses();
    let options = compatible()
        .set("rabbitmq.management_addr", addr.to_string())
        .set("rabbitmq.management_proxy_protocol_from", ["127.0.0.0/8"])
        .set("rabbitmq.management_max_connections_per_address", 1);
    let mut broker = Broker::start(options);
    import_admin(&broker);
    let mut guest = definitions([("guest", "^a$", "^a$")]);
    guest["users"][0]["tags"] = "management".into();
    import(&broker, &guest, &[]);

    assert_eq!(whoami(addr, None, ADMIN).1, None);
    assert_eq!(whoami(addr, Some("127.0.0.9"), "guest").1, Some(200));
    assert_eq!(whoami(addr, Some("203.0.113.6"), "guest").1, Some(401));

    let (_open, status) = whoami(addr, Some("203.0.113.7"), ADMIN);
    assert_eq!(status, Some(200));
    assert_eq!(whoami(addr, Some("203.0.113.7"), ADMIN).1, None);
    eventually("the refusal is logged", || broker.log().contains("too many from this address").then_some(()));
    assert_eq!(whoami(addr, Some("203.0.113.8"), ADMIN).1, Some(200));

    broker.set("rabbitmq.loopback_users", []);
    broker.restart();
    assert_eq!(whoami(addr, Some("203.0.113.6"), "guest").1, Some(200));
}
