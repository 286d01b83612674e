//! A response does not wait behind a backlog on a slow link.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Stdio};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::slow_link::{self, Bottleneck};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version, free_addresses, programs};

const COUNT: usize = 900;
const PAYLOAD_BYTES: usize = 500;
/// 128 kbit/s.
const BYTES_PER_SEC: u32 = 16_000;
/// The number of messages that the link carries in five seconds. The tests count messages instead of time, because the
/// count does not grow on a busy machine.
const WAIT_MAX: usize = 5 * BYTES_PER_SEC as usize / PAYLOAD_BYTES;

/// Leaves a session offline with a backlog.
fn queue_backlog(broker: &Broker, root: &Account, account: &Account, client_id: &str, qos: u8) {
    let topic = format!("chat/ua/{client_id}");
    let (mut phone, _) = broker.connect(&account.connect(Version::V5, client_id).persistent(600)).accepted();
    phone.try_subscribe(&[(&topic, qos)]);
    phone.disconnect();
    broker.rest.wait_offline(client_id);
    let messages = (0..COUNT).map(|n| Publish::new(&topic, format!("{n:<PAYLOAD_BYTES$}"), qos.max(1)));
    broker.client(root, Version::V5, "backend").publish_burst(messages);
}

fn start_phone(broker: &Broker, account: &Account, client_id: &str, url: &str, version: Version) -> Child {
    let mut node = programs::mqtt_js();
    node.arg(programs::script("slow_link.js")).env("URL", url).env("VERSION", (version as u8).to_string());
    node.env("CLIENT_ID", client_id).env("USERNAME", &account.username).env("PASSWORD", &account.password);
    node.env("COUNT", COUNT.to_string()).env("CA_FILE", broker.dir().join("cert"));
    node.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn start_with_tls(tls: SocketAddr, wss: SocketAddr) -> Broker {
    let options = BrokerOptions::new()
        .set("mqtt.tls_addr", tls.to_string())
        .set("mqtt.wss_addr", wss.to_string())
        .set("mqtt.tls_cert", "cert")
        .set("mqtt.tls_key", "key");
    Broker::start_with_files(options, |dir| {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(dir.join("cert"), issued.cert.pem()).unwrap();
        fs::write(dir.join("key"), issued.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(dir.join("key"), fs::Permissions::from_mode(0o600)).unwrap();
    })
}

#[test]
fn mqtt_js_stays_connected_and_is_acknowledged_while_a_backlog_arrives() {
    let [tls, wss] = free_addresses();
    let broker = start_with_tls(tls, wss);
    let root = broker.superuser("root");
    let ua = broker.user("ua");
    let mut cases = vec![
        ("mqtt", broker.tcp, Bottleneck::Direct, 1, Version::V311),
        ("mqtt", broker.tcp, Bottleneck::BufferingProxy, 1, Version::V5),
        ("mqtts", tls, Bottleneck::BufferingProxy, 2, Version::V311),
        ("ws", broker.ws, Bottleneck::BufferingProxy, 1, Version::V311),
        ("wss", wss, Bottleneck::BufferingProxy, 1, Version::V5),
    ];
    // Without acknowledgements only the kernel can tell the link's rate.
    if cfg!(target_os = "linux") {
        cases.push(("mqtt", broker.tcp, Bottleneck::Direct, 0, Version::V5));
        cases.push(("wss", wss, Bottleneck::Direct, 0, Version::V311));
    }
    for (n, (_, _, _, qos, _)) in cases.iter().enumerate() {
        queue_backlog(&broker, &root, &ua, &format!("phone{n}"), *qos);
    }
    let phones = cases.iter().enumerate().map(|(n, &(scheme, target, bottleneck, _, version))| {
        let url = format!("{scheme}://{}", slow_link::open(target, BYTES_PER_SEC, bottleneck));
        start_phone(&broker, &ua, &format!("phone{n}"), &url, version)
    });
    let phones: Vec<_> = phones.collect();
    let outputs: Vec<_> = phones.into_iter().map(|phone| phone.wait_with_output().unwrap()).collect();
    for (case, output) in cases.iter().zip(outputs) {
        assert!(output.status.success(), "{case:?}: {}", String::from_utf8_lossy(&output.stderr));
        let waited: usize = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap();
        println!("{case:?}: an acknowledgement waited behind {waited} messages");
        assert!(waited <= WAIT_MAX, "{case:?}: an acknowledgement waited behind {waited} messages");
    }
}

#[test]
fn a_client_that_holds_its_acknowledgements_back_still_gets_its_receive_maximum() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    for expiry in [0, 600] {
        let (mut worker, _) = broker.connect(&root.connect(Version::V5, "worker").session_expiry(expiry)).accepted();
        worker.auto_ack = false;
        worker.subscribe(&["jobs"]);
        let jobs = (0..COUNT).map(|_| Publish::new("jobs", [0; PAYLOAD_BYTES], 1));
        broker.client(&root, Version::V5, "backend").publish_burst(jobs);
        for _ in 0..COUNT {
            worker.message();
        }
    }
}
