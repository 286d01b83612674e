//! The sizes of TLS records, and the client certificates that `openssl` makes by default.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::thread;

use ciqadamq_tests::mosquitto::Server;
use ciqadamq_tests::mqtt::{Publish, publish, subscribe};
use ciqadamq_tests::openssl::{P256, issue, openssl};
use ciqadamq_tests::{
    Broker, BrokerOptions, Client, Connect, Link, Version, WAIT, eventually, free_addresses, programs,
};
use tempfile::TempDir;

const CONNACK: [u8; 4] = [0x20, 2, 0, 0];
const SUBACK_BYTES: usize = 5;
/// The header, the content type and the tag of a TLS 1.3 record.
const RECORD_OVERHEAD: usize = 22;

/// Either broker, with the certificate in `dir`.
struct Site<'a> {
    dir: &'a Path,
    tcp: SocketAddr,
    tls: SocketAddr,
    login: Connect,
}

/// Also returns the secure WebSocket listener.
fn start_ours(dir: &Path, options: BrokerOptions) -> (Broker, Site<'_>, SocketAddr) {
    let [tls, wss] = free_addresses();
    let file = |name: &str| dir.join(name).display().to_string();
    let options = options.set("mqtt.tls_addr", tls.to_string()).set("mqtt.wss_addr", wss.to_string());
    let broker = Broker::start(options.set("mqtt.tls_cert", file("cert")).set("mqtt.tls_key", file("key")));
    let site = Site { dir, tcp: broker.tcp, tls, login: broker.superuser("root").connect(Version::V311, "device") };
    (broker, site, wss)
}

fn start_mosquitto<'a>(dir: &'a Path, more: &str) -> (Server, Site<'a>) {
    let [tls] = free_addresses();
    let (port, path) = (tls.port(), dir.display());
    let listener = format!("listener {port} 127.0.0.1\ncertfile {path}/cert\nkeyfile {path}/key\n{more}");
    let server = Server::start(&listener);
    eventually("Mosquitto listens for TLS", || TcpStream::connect(tls).ok());
    let site = Site { dir, tcp: server.addr(), tls, login: Connect::new(Version::V311, Link::Tcp, "device") };
    (server, site)
}

impl Site<'_> {
    /// Retains messages under a prefix, and returns the packets in which a subscriber gets them.
    fn retain(&self, prefix: &str, count: usize, bytes: usize) -> Vec<Vec<u8>> {
        let message =
            |number, qos| Publish::new(format!("{prefix}/sensor{number:04}/state"), vec![b'x'; bytes], qos).retained();
        let (mut client, _) = Client::connect(&self.login, self.tcp).accepted();
        client.publish_burst((0..count).map(|number| message(number, 1)));
        client.disconnect();
        (0..count).map(|number| publish(Version::V311, &message(number, 0), 0)).collect()
    }

    fn subscription(&self, prefix: &str) -> Vec<u8> {
        [self.login.encode(), subscribe(Version::V311, 1, &[(&format!("{prefix}/#"), 0)])].concat()
    }

    /// Sends `request` through `openssl s_client`. Returns the response up to `bytes`, and the length of the longest record.
    fn exchange(&self, addr: SocketAddr, args: &str, request: &[u8], bytes: usize) -> (Vec<u8>, usize) {
        let relay = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut command = programs::find("openssl");
        command.args(["s_client", "-quiet", "-connect", &relay.local_addr().unwrap().to_string()]);
        command.args(args.split_whitespace()).current_dir(self.dir).stderr(Stdio::null());
        let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let longest = thread::spawn(move || relay_records(&relay.accept().unwrap().0, addr));
        client.stdin.as_mut().unwrap().write_all(request).unwrap();
        let mut response = Vec::new();
        client.stdout.as_mut().unwrap().take(bytes as u64).read_to_end(&mut response).unwrap();
        client.kill().unwrap();
        client.wait().unwrap();
        (response, longest.join().unwrap())
    }

    /// Receives the messages under a prefix, and returns the length of the longest record.
    #[track_caller]
    fn longest_record(&self, args: &str, prefix: &str, packets: &[Vec<u8>]) -> usize {
        let (response, longest) = self.exchange(self.tls, args, &self.subscription(prefix), response_bytes(packets));
        assert_complete(&response, packets);
        longest
    }

    fn accepts(&self, certificate: &str, version: &str) -> bool {
        let args = format!("{version} -cert {certificate} -key {certificate}.key");
        self.exchange(self.tls, &args, &self.login.encode(), CONNACK.len()).0 == CONNACK
    }
}

/// Connects a client with the server, and returns the length of the server's longest record.
fn relay_records(client: &TcpStream, server: SocketAddr) -> usize {
    let server = TcpStream::connect(server).unwrap();
    server.set_read_timeout(Some(WAIT)).unwrap();
    let mut longest = 0;
    thread::scope(|scope| {
        // Either side may reset its connection at the end.
        scope.spawn(|| io::copy(&mut &*client, &mut &server).and(server.shutdown(Shutdown::Both)).ok());
        let mut header = [0; 5];
        while (&server).read_exact(&mut header).is_ok() {
            let mut body = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
            longest = longest.max(header.len() + body.len());
            (&server).read_exact(&mut body).and_then(|()| (&*client).write_all(&[&header[..], &body].concat())).ok();
        }
        client.shutdown(Shutdown::Both).ok();
    });
    longest
}

fn response_bytes(packets: &[Vec<u8>]) -> usize {
    CONNACK.len() + SUBACK_BYTES + packets.concat().len()
}

/// The packets have one length, and may come in any order.
#[track_caller]
fn assert_complete(response: &[u8], packets: &[Vec<u8>]) {
    assert_eq!(response.len(), response_bytes(packets));
    let mut received: Vec<_> = response[CONNACK.len() + SUBACK_BYTES..].chunks(packets[0].len()).collect();
    received.sort();
    assert!(received == packets);
}

fn check_bearssl(site: &Site<'_>) {
    let mut cc = programs::find("cc");
    cc.arg(programs::script("bearssl_device.c")).args(["-o", "device", "-lbearssl"]);
    assert!(cc.current_dir(site.dir).status().unwrap().success());
    assert!(openssl(site.dir, "pkey -in key -pubout -outform DER -out public"));
    let packets = site.retain("home", 40, 20);
    fs::write(site.dir.join("request"), site.subscription("home")).unwrap();
    for mode in ["ask", "silent"] {
        let mut device = std::process::Command::new(site.dir.join("device"));
        device.args([&site.tls.port().to_string(), "public", &response_bytes(&packets).to_string(), mode]);
        device.current_dir(site.dir).stdin(fs::File::open(site.dir.join("request")).unwrap());
        let output = device.output().unwrap();
        assert!(output.status.success(), "{mode}: {}", String::from_utf8_lossy(&output.stderr));
        assert_complete(&output.stdout, &packets);
    }
}

#[test]
fn bearssl_with_1_kb_gets_40_retained_messages() {
    let dir = issue(P256);
    let (_broker, site, _) = start_ours(dir.path(), BrokerOptions::new());
    check_bearssl(&site);
}

#[test]
fn mosquitto_serves_bearssl_with_1_kb() {
    let dir = issue(P256);
    let (_server, site) = start_mosquitto(dir.path(), "");
    check_bearssl(&site);
}

#[test]
fn records_stay_small_until_a_packet_is_large_and_follow_a_request() {
    let dir = issue(P256);
    let (_broker, site, wss) = start_ours(dir.path(), BrokerOptions::new());
    let (small, large) = (site.retain("small", 900, 300), site.retain("large", 2, 5000));
    assert!(site.longest_record("", "small", &small) <= 1024);
    assert!(site.longest_record("-tls1_2", "small", &small) <= 1024);
    assert!(site.longest_record("", "large", &large) > 5000);
    assert_eq!(site.longest_record("-maxfraglen 512", "large", &large), 512 + RECORD_OVERHEAD);

    let upgrade = "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";
    let payload = site.subscription("small");
    let frame_header = [0x82, 0x80 | payload.len() as u8, 0, 0, 0, 0];
    let request = [upgrade.as_bytes(), &frame_header, &payload].concat();
    let (response, longest) = site.exchange(wss, "", &request, response_bytes(&small));
    assert!(response.len() == response_bytes(&small) && longest <= 1024, "{} bytes, {longest}", response.len());
}

#[test]
fn a_key_limits_every_record() {
    let dir = issue(P256);
    let (_broker, site, _) = start_ours(dir.path(), BrokerOptions::new().set("mqtt.tls_max_record_size", "2KB"));
    let large = site.retain("large", 2, 5000);
    for (args, bytes) in [("", 2048), ("-maxfraglen 4096", 2048), ("-maxfraglen 1024", 1024)] {
        assert_eq!(site.longest_record(args, "large", &large), bytes + RECORD_OVERHEAD, "{args}");
    }
}

fn issue_v1(dir: &Path, name: &str, key: &str, ca: &str, days: i32) {
    assert!(openssl(dir, &format!("req -nodes -subj /CN={name} -newkey {key} -keyout {name}.key -out request")));
    // OpenSSL writes v1 by default before 3.2, and has a flag for it since.
    let signing = format!("-in request -CA {ca} -CAkey {ca}.key -days {days} -out {name}");
    assert!(
        openssl(dir, &format!("req -x509v1 -config /dev/null {signing}"))
            || openssl(dir, &format!("x509 -req {signing}"))
    );
}

/// Adds the file `clients` with an authority and the certificate `listed`, and certificates that are valid or not.
fn issue_for_clients() -> TempDir {
    let dir = issue(P256);
    let run = |args: String| assert!(openssl(dir.path(), &args), "{args}");
    for name in ["ca", "other-ca", "listed", "unlisted"] {
        run(format!("req -x509 -nodes -subj /CN={name} -newkey {P256} -keyout {name}.key -out {name}"));
    }
    for (name, key, ca, days) in [
        ("v1", P256, "ca", 9),
        ("v1-rsa", "rsa:2048", "ca", 9),
        ("foreign", P256, "other-ca", 9),
        ("old", P256, "ca", -1),
    ] {
        issue_v1(dir.path(), name, key, ca, days);
    }
    let listed = ["ca", "listed"].map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
    fs::write(dir.path().join("clients"), listed.concat()).unwrap();
    dir
}

fn check_certificates(site: &Site<'_>) {
    for version in ["-tls1_2", "-tls1_3"] {
        let verdicts = ["v1", "v1-rsa", "listed", "foreign", "old", "unlisted"].map(|name| site.accepts(name, version));
        assert_eq!(verdicts, [true, true, true, false, false, false], "{version}");
    }
}

#[test]
fn a_v1_or_a_listed_client_certificate_is_accepted_and_a_refusal_is_explained() {
    let dir = issue_for_clients();
    let options = BrokerOptions::new().set("mqtt.tls_client_ca", dir.path().join("clients").display().to_string());
    let (broker, site, _) = start_ours(dir.path(), options);
    broker.expect_log("no certificates", || drop(site.exchange(site.tls, "", &[], 1)));
    check_certificates(&site);
    for cause in ["certificate has expired", "unable to get local issuer certificate", "list it in the CA file"] {
        let is_explained = |line: &str| line.contains("handshake refused") && line.contains(cause);
        eventually(cause, || broker.log().lines().any(is_explained).then_some(()));
    }

    let began = std::time::Instant::now();
    for _ in 0..100 {
        let mut plain = TcpStream::connect(site.tls).unwrap();
        plain.write_all(&site.login.encode()).unwrap();
        plain.read_to_end(&mut Vec::new()).ok();
    }
    let lines_max = 10 * (began.elapsed().as_secs() as usize / 10 + 3);
    assert!(broker.log().matches("handshake refused").count() <= lines_max);
}

#[test]
fn each_of_1500_listed_devices_can_connect_even_if_they_share_a_name() {
    let dir = issue(P256);
    let mut listed = String::new();
    for number in 0..=1500 {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "Example Devices and Sensors Ltd");
        if number < 1200 {
            params.distinguished_name.push(rcgen::DnType::CommonName, format!("sensor-{number:032}"));
        }
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        if [0, 1499, 1500].contains(&number) {
            fs::write(dir.path().join(number.to_string()), &certificate).unwrap();
            fs::write(dir.path().join(format!("{number}.key")), key.serialize_pem()).unwrap();
        }
        if number < 1500 {
            listed += &certificate;
        }
    }
    fs::write(dir.path().join("clients"), listed).unwrap();
    let options = BrokerOptions::new().set("mqtt.tls_client_ca", dir.path().join("clients").display().to_string());
    let (_broker, site, _) = start_ours(dir.path(), options);
    for version in ["-tls1_2", "-tls1_3"] {
        assert_eq!(["0", "1499", "1500"].map(|name| site.accepts(name, version)), [true, true, false], "{version}");
    }
}

#[test]
fn a_v1_certificate_of_either_authority_with_one_name_is_accepted() {
    let dir = issue(P256);
    for ca in ["first-ca", "second-ca", "foreign-ca"] {
        assert!(openssl(
            dir.path(),
            &format!("req -x509 -nodes -subj /CN=ca -newkey {P256} -keyout {ca}.key -out {ca}")
        ));
        issue_v1(dir.path(), ca.trim_end_matches("-ca"), P256, ca, 9);
    }
    issue_v1(dir.path(), "old", P256, "second-ca", -1);
    let listed = ["first-ca", "second-ca"].map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
    fs::write(dir.path().join("clients"), listed.concat()).unwrap();
    let options = BrokerOptions::new().set("mqtt.tls_client_ca", dir.path().join("clients").display().to_string());
    let (broker, site, _) = start_ours(dir.path(), options);
    assert_eq!(["first", "second", "foreign"].map(|name| site.accepts(name, "")), [true, true, false]);
    broker.expect_log("certificate has expired", || assert!(!site.accepts("old", "")));
}

#[test]
fn the_log_says_what_an_outdated_or_a_plain_client_needs() {
    let dir = issue(P256);
    let (broker, site, _) = start_ours(dir.path(), BrokerOptions::new());
    broker.expect_log("it needs ECDHE", || drop(site.exchange(site.tls, "-tls1_2 -cipher AES128-SHA", &[], 1)));
    let old_version = "-tls1_1 -cipher DEFAULT@SECLEVEL=0";
    broker.expect_log("it needs TLS 1.2", || drop(site.exchange(site.tls, old_version, &[], 1)));
    broker.expect_log("does not speak TLS", || {
        let mut plain = TcpStream::connect(site.tls).unwrap();
        plain.write_all(&site.login.encode()).unwrap();
        plain.read_to_end(&mut Vec::new()).ok();
    });

    // Many clients send an IP address as the server name, which the standard forbids and which does no harm.
    site.exchange(site.tls, "-servername 127.0.0.1", &site.login.encode(), 1);
    assert!(!broker.log().contains("Illegal SNI"));
}

#[test]
fn mosquitto_accepts_a_v1_or_a_listed_client_certificate() {
    let dir = issue_for_clients();
    let settings = format!("require_certificate true\ncafile {}/clients\n", dir.path().display());
    let (_server, site) = start_mosquitto(dir.path(), &settings);
    check_certificates(&site);
}
