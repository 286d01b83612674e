//! Connections: how many, how slow, how they end.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::UserDirectory;
use ciqadamq_rest::{RestConfig, RestError, Server};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::fakes::{FakeNode, Writes};
use crate::support::{
    Api, PATIENCE, Parts, TOKEN, config, connect, eventually, exchange, read_one, read_to_close, start, start_with,
};

const HEALTH: &[u8] = b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n";

/// A timeout that no test outlasts.
const NEVER: Duration = Duration::from_secs(3600);

/// No timeout fires, so a test that shortens one knows which one ended its wait.
fn without_timeouts() -> RestConfig {
    RestConfig {
        header_timeout: NEVER,
        request_timeout: NEVER,
        write_timeout: NEVER,
        shutdown_grace: NEVER,
        ..config()
    }
}

async fn shut_down(server: Server) {
    tokio::time::timeout(PATIENCE, server.shutdown()).await.expect("the shutdown hangs");
}

/// Starts a request whose body never arrives.
async fn stuck_request(api: &Api) -> TcpStream {
    let mut stuck = connect(api.addr).await;
    let head = format!(
        "POST /api/v1/users HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {TOKEN}\r\ncontent-type: application/json\r\ncontent-length: 10\r\n\r\n"
    );
    stuck.write_all(head.as_bytes()).await.unwrap();
    eventually("it is under way", || async { api.metric("ciqadamq_rest_requests_in_flight").await == Some(2.0) }).await;
    stuck
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_over_the_limit_waits_for_its_turn() {
    let api = start_with(RestConfig { max_connections: 1, ..config() }, None).await;
    let mut first = connect(api.addr).await;
    first.write_all(HEALTH).await.unwrap();
    assert_eq!(read_one(&mut first).await.status, 200);
    let mut second = connect(api.addr).await;
    second.write_all(HEALTH).await.unwrap();
    let early = tokio::time::timeout(Duration::from_millis(200), second.readable()).await;
    assert!(early.is_err(), "the place is taken");
    drop(first);
    assert_eq!(read_one(&mut second).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_and_slow_connections_are_closed() {
    // A timeout that ignored the configuration would close this older connection first.
    let patient = start_with(without_timeouts(), None).await;
    let mut older = connect(patient.addr).await;
    let api = start_with(RestConfig { header_timeout: Duration::from_millis(300), ..without_timeouts() }, None).await;
    for start in [&b""[..], b"P", b"PRI * HTTP/2.0\r\n\r\n", b"GET /health HTTP/1.1\r\nhost: x\r\n"] {
        let mut stream = connect(api.addr).await;
        stream.write_all(start).await.unwrap();
        read_to_close(&mut stream).await;
    }
    let mut idle = connect(api.addr).await;
    idle.write_all(HEALTH).await.unwrap();
    read_one(&mut idle).await;
    assert!(read_to_close(&mut idle).await.is_empty(), "an idle connection is closed, too");
    older.write_all(HEALTH).await.unwrap();
    assert_eq!(read_one(&mut older).await.status, 200);
    eventually("all places are free again", || async { api.metric("ciqadamq_rest_connections").await == Some(1.0) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_is_bounded_to_the_byte_and_in_the_number_of_its_headers() {
    let api = start().await;
    let head = |headers: &str| format!("GET /health HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
    let long = |bytes: usize| head(&format!("fill: {}\r\n", "y".repeat(bytes - head("fill: \r\n").len())));
    for (bytes, status) in [(1_000, 200), (65_536, 200), (65_537, 431), (100_000, 431), (1 << 20, 431)] {
        let request = long(bytes);
        assert_eq!(request.len(), bytes);
        assert_eq!(exchange(api.addr, request.as_bytes()).await.status, status, "{bytes} bytes");
    }
    for (headers, status) in [(98, 200), (99, 431)] {
        assert_eq!(
            exchange(api.addr, head(&"fill: y\r\n".repeat(headers)).as_bytes()).await.status,
            status,
            "{headers} more"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trickling_head_is_closed_without_a_response() {
    let api = start_with(RestConfig { header_timeout: Duration::from_millis(300), ..without_timeouts() }, None).await;
    let (mut reader, mut writer) = connect(api.addr).await.into_split();
    // The bytes never stop, so a timeout that each byte restarted would never fire.
    let dripping = tokio::spawn(async move {
        while writer.write_all(b"y").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    assert_eq!(read_to_close(&mut reader).await, b"");
    dripping.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_loses_its_connection() {
    let api = start_with(RestConfig { write_timeout: Duration::from_millis(300), ..config() }, None).await;
    api.directory.fill(200_000);
    let mut greedy = connect(api.addr).await;
    greedy
        .write_all(format!("GET /api/v1/users HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {TOKEN}\r\n\r\n").as_bytes())
        .await
        .unwrap();
    greedy.readable().await.unwrap();
    eventually("its place is free again", || async { api.metric("ciqadamq_rest_connections").await == Some(1.0) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_times_out_gives_a_503() {
    let api = start_with(
        RestConfig {
            request_timeout: Duration::from_millis(150),
            shutdown_grace: Duration::from_millis(100),
            ..config()
        },
        None,
    )
    .await;
    *api.directory.writes.lock().unwrap() = Writes::Stuck;
    let (status, said) = api.post("/api/v1/users", &json!({"username": "t", "userid": "u", "password": "p"})).await;
    assert!(status == 503 && said["error"].is_string());
    // The change never completes, so the shutdown must give up on it.
    shut_down(api.server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_ends_idle_connections_at_once_and_frees_the_address() {
    let api = start_with(without_timeouts(), None).await;
    let mut idle = connect(api.addr).await;
    idle.write_all(HEALTH).await.unwrap();
    read_one(&mut idle).await;
    let mut silent = connect(api.addr).await;
    eventually("both are served", || async { api.metric("ciqadamq_rest_connections").await >= Some(3.0) }).await;
    let addr = api.addr;
    shut_down(api.server).await;
    assert!(read_to_close(&mut idle).await.is_empty() && read_to_close(&mut silent).await.is_empty());
    let again =
        Server::start(RestConfig { addr, ..config() }, Parts::new(None).deps(), Arc::new(FakeNode(7))).await.unwrap();
    again.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_for_the_request_under_way() {
    let api = start().await;
    let body = br#"{"username":"t","userid":"u","password":"p"}"#;
    let head = format!(
        "POST /api/v1/users HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {TOKEN}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let mut slow = connect(api.addr).await;
    slow.write_all(head.as_bytes()).await.unwrap();
    eventually("it is under way", || async { api.metric("ciqadamq_rest_requests_in_flight").await == Some(2.0) }).await;
    let directory = api.directory.clone();
    let stopping = tokio::spawn(api.server.shutdown());
    slow.write_all(body).await.unwrap();
    assert_eq!(read_one(&mut slow).await.status, 201);
    stopping.await.unwrap();
    assert_eq!(directory.status().users, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_is_bounded_whatever_a_client_does() {
    let patient = start_with(without_timeouts(), None).await;
    let api = start_with(RestConfig { shutdown_grace: Duration::from_millis(200), ..without_timeouts() }, None).await;
    let held = stuck_request(&patient).await;
    let mut stuck = stuck_request(&api).await;

    // A grace period that ignored the configuration would end this earlier shutdown first.
    let earlier = tokio::spawn(patient.server.shutdown());
    shut_down(api.server).await;
    assert_eq!(read_to_close(&mut stuck).await, b"");
    assert!(!earlier.is_finished(), "the longer grace period ended too");
    drop(held);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_in_use_and_values_that_cannot_work_are_errors_that_name_them() {
    let api = start().await;
    let begin = |config| Server::start(config, Parts::new(None).deps(), Arc::new(FakeNode(7)));
    let error = begin(RestConfig { addr: api.addr, ..config() }).await.err().unwrap();
    assert!(matches!(error, RestError::Bind { .. }) && error.to_string().contains(&api.addr.to_string()), "{error}");
    let error = begin(RestConfig { max_connections: 0, ..config() }).await.err().unwrap().to_string();
    assert!(error.contains("max_connections"), "{error}");
}
