//! A node that stops gives each HTTP request a response, so that the caller can move to another node at once.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, import_admin};
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Host, Role, Signal, Version, WAIT, eventually, free_addresses, happens_within,
};
use serde_json::{Value, json};

const PUBLISH: &str = "/api/v1/publish";
const PUBLISHERS: usize = 8;

#[test]
fn busy_publishers_leave_no_request_open_on_a_stopping_node() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    cluster.wait_session_voters(&[1, 2, 3]);
    let [_, stopping, _] = cluster.by_role(Role::Leader);
    let node = &cluster[stopping];
    let published = AtomicUsize::new(0);
    thread::scope(|scope| {
        for publisher in 0..PUBLISHERS {
            let published = &published;
            scope.spawn(move || {
                for number in 0.. {
                    let message = keyed(&format!("{publisher}-{number}"));
                    let Ok(response) = node.rest.try_call("POST", PUBLISH, Some(&message)) else { return };
                    if response.status != 200 {
                        assert_eq!(response.status, 503);
                        assert!(response.text().contains("had no effect"), "{}", response.text());
                        return;
                    }
                    published.fetch_add(1, Relaxed);
                }
            });
        }
        let are_at_work = happens_within(4 * WAIT, || published.load(Relaxed) > 2 * PUBLISHERS);
        // The signal also ends the publishers of a test that has failed.
        node.signal(Signal::Term);
        assert!(are_at_work, "the node takes no messages");
    });
    assert_eq!(cluster[stopping].wait().code, Some(0));
    let log = cluster[stopping].log();
    assert!(!log.contains("after the grace period") && !log.contains("requests were aborted"), "{log}");
}

#[test]
fn requests_that_outlast_the_drain_get_503_from_both_apis() {
    let [management] = free_addresses();
    let host = Host::build();
    let mut broker =
        Broker::start(host.run(BrokerOptions::new().set("rabbitmq.management_addr", management.to_string())));
    import_admin(&broker);
    let mut reader =
        broker.connect(&broker.superuser("reader").connect(Version::V5, "reader").persistent(600)).accepted().0;
    reader.subscribe(&["news"]);
    reader.disconnect();
    broker.rest.wait_offline("reader");

    host.set_sync_delay(Duration::MAX);
    let bearer = format!("Bearer {}", broker.rest.token);
    let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{ADMIN}:{PASSWORD}")));
    let user = json!({"username": "late", "userid": "late", "password": "a long password"});
    let message =
        json!({"properties": {"delivery_mode": 2}, "routing_key": "news", "payload": "", "payload_encoding": "string"});
    let requests = [
        begin(broker.rest.addr, PUBLISH, &bearer, &keyed("last")),
        begin(broker.rest.addr, "/api/v1/users", &bearer, &user),
        begin(management, "/api/exchanges/%2F/amq.topic/publish", &basic, &message),
    ];
    eventually("the requests wait for the disk", || (host.delayed_syncs() >= 2).then_some(()));
    broker.signal(Signal::Term);
    let [published, created, managed] = requests.map(unavailable_response);
    assert!(published.contains("shutting down"), "{published}");
    assert!(created.contains("may still be applied"), "{created}");
    // A slow check of the password lets the signal come first.
    assert!(managed.contains("shutting down") || managed.contains("not ready"), "{managed}");
    host.set_sync_delay(Duration::ZERO);
    assert_eq!(broker.wait().code, Some(0));
}

/// A message with a key always goes through the session log.
fn keyed(key: &str) -> Value {
    json!({"topic": "news", "payload": "text", "qos": 1, "idempotency_key": key})
}

fn unavailable_response(mut request: TcpStream) -> String {
    let mut response = String::new();
    request.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    response
}

/// Sends a request, and leaves its response unread.
fn begin(api: SocketAddr, path: &str, authorization: &str, body: &Value) -> TcpStream {
    let body = body.to_string();
    let mut socket = TcpStream::connect(api).unwrap();
    socket.set_read_timeout(Some(2 * WAIT)).unwrap();
    let headers = format!("Host: {api}\r\nAuthorization: {authorization}\r\nContent-Type: application/json");
    write!(socket, "POST {path} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    socket
}
