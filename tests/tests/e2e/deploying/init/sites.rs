//! The files that `init` writes, and the options that it refuses.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};

use super::{Operator, TLS, assert_has_lines};

const CHAT: &str = include_str!("../../../../../configs/chat.toml");

#[test]
fn without_options_a_site_stays_on_loopback() {
    let operator = Operator::new();
    let config = operator.check(&operator.run("init missing/../site/")).remove(0);
    assert_has_lines(&config, &[r#"tcp_addr = "127.0.0.1:1883""#, r#"ws_addr = "127.0.0.1:8083""#]);
    assert_has_lines(&config, &[r#"addr = "127.0.0.1:8090""#]);
    assert_eq!(operator.variable("WS_URLS"), "ws://127.0.0.1:8083");
}

#[test]
fn with_tls_a_site_has_no_plain_port_and_passes_the_check() {
    let operator = Operator::with_certificate("localhost,*.example.com,chat.example.com");
    let logins = "--issuer https://id.example.com --audience web --audience ios";
    let printed = operator.run(&format!("init site {TLS} {logins} --backend https://example.com/events?a=1&b=2"));
    assert!(!printed.contains("--accept"), "{printed}");
    let config = operator.check(&printed).remove(0);
    assert_has_lines(&config, &[r#"wss_addr = "[::]:8084""#, r#"audience = ["web", "ios"]"#]);
    assert_has_lines(&operator.read("site/ciqadamq.toml"), &[r#"tcp_addr = """#, r#"ws_addr = """#]);
    assert_eq!(operator.variable("API_URLS"), "https://chat.example.com:8090");
    assert_eq!(operator.variable("BACKEND_URL"), "https://example.com/events?a=1&b=2");
    assert_eq!(operator.variable("CA_FILE"), operator.path("ca.pem").to_str().unwrap());
}

#[test]
fn the_secrets_are_private_and_differ() {
    let operator = Operator::new();
    let mut values = BTreeSet::new();
    for site in ["site", "staging"] {
        let printed = operator.run(&format!("init {site} --backend http://localhost:3000"));
        let shown = printed + &operator.read(&format!("{site}/ciqadamq.toml"));
        for entry in fs::read_dir(operator.path(site).join("secrets")).unwrap().map(Result::unwrap) {
            let value = fs::read_to_string(entry.path()).unwrap();
            assert!(!shown.contains(value.trim()));
            assert_eq!(entry.metadata().unwrap().mode() & 0o777, 0o600);
            values.insert(value);
        }
    }
    assert_eq!(values.len(), 10);
    assert_eq!(operator.path("site/backend.env").metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(operator.variable("API_TOKEN"), operator.read("site/secrets/api-token-backend").trim());
}

#[test]
fn the_listed_limits_follow_the_memory_and_the_disk() {
    let operator = Operator::new();
    let small =
        operator.check(&operator.run("init small --memory 256MB --disk 1GB --backend http://localhost:3000")).remove(0);
    assert_has_lines(&small, &["memory_bytes = 268435456"]);
    let limits = [r#"msg_max_bytes = "152MB""#, r#"msg_max_memory_bytes = "48MB""#, "idempotency_keys = 140000"];
    assert_has_lines(&operator.read("small/ciqadamq.toml"), &limits);

    operator.run("init large --memory 64GB --disk 50GB --backend http://localhost:3000");
    let sample =
        CHAT.replace("10GB", "11001MB").replace("30000000", "50000000").replace(r#", "chatsync", "updates"]"#, "]");
    let is_newer = |line: &str| line.starts_with("tcp_nodelay");
    let settings: Vec<_> = sample.lines().filter(|line| !line.starts_with('#') && !is_newer(line)).collect();
    let file = operator.read("large/ciqadamq.toml");
    assert_has_lines(&file, &settings);
    assert_has_lines(&file, &["batches = true"]);
    assert!(!file.lines().any(is_newer), "{file}");
}

#[test]
fn a_size_may_have_a_fraction_or_a_unit_of_kubernetes() {
    let operator = Operator::new();
    for (size, megabytes) in [("4Gi", 4096), ("1.5GB", 1536), ("512Mi", 512), ("0.25g", 256)] {
        operator.run(&format!("init {size} --memory {size}"));
        let line = format!("memory_bytes = \"{megabytes}MB\"");
        assert_has_lines(&operator.read(&format!("{size}/ciqadamq.toml")), &[&line]);
    }
}

#[test]
fn a_cluster_may_have_ipv6_addresses() {
    let operator = Operator::with_certificate("2001:db8::1,2001:db8::2,2001:db8::3");
    let printed = operator.run(&format!("init site {TLS} --node 2001:db8::1,[2001:db8::2] --node 2001:DB8:0::3"));
    let links = r#"node_grpc_addrs = ["1@[2001:db8::1]:5363", "2@[2001:db8::2]:5363", "3@[2001:db8::3]:5363"]"#;
    assert_has_lines(&operator.check(&printed)[2], &["node_id = 3", links]);
    assert!(operator.variable("WS_URLS").ends_with(",wss://[2001:db8::3]:8084"));
}

#[test]
fn a_proxy_opens_the_plain_ports_only_without_tls() {
    let operator = Operator::with_certificate("10.0.0.11");
    let printed = operator.run("init plain --proxy 10.0.0.7 --node 10.0.0.11,10.0.0.12,10.0.0.13");
    assert!(printed.contains("--accept mqtt.tcp_addr") && printed.contains("No port has TLS"), "{printed}");
    let expected = [r#"tcp_addr = "10.0.0.12:1883""#, r#"forwarded_for_from = ["10.0.0.7/32"]"#];
    assert_has_lines(&operator.check(&printed)[1], &expected);

    let printed = operator.run(&format!("init site {TLS} --proxy 10.0.0.7"));
    assert!(!printed.contains("--accept"), "{printed}");
    let expected = [r#"proxy_protocol_from = ["10.0.0.7/32"]"#, "forwarded_for_from = []"];
    assert_has_lines(&operator.check(&printed)[0], &expected);
}

#[test]
fn an_unsafe_site_is_written_only_if_its_risk_is_accepted() {
    let operator = Operator::new();
    operator.assert_refused("--backend http://10.0.0.5/events", "--accept http_groups.backend.url");
    operator.run("init site --backend http://10.0.0.5/events --accept http_groups.backend.url");
    let verdict = operator.run("check-config --production --config site/ciqadamq.toml");
    assert!(verdict.contains("\naccepted: http_groups.backend.url"), "{verdict}");
}

#[test]
fn wrong_options_are_explained_and_leave_nothing() {
    let operator = Operator::new();
    operator.write("file", "");
    for (options, reason) in [
        ("--memory 128MB", "at least 256MB"),
        ("--memory 1,5GB", "such as 1536MB"),
        ("--memory 1.5", "such as 1536MB"),
        ("--preset chat --disk 500MB", "at least 1GB"),
        ("--preset iot", "possible values: chat"),
        ("--disk 500MB", "at least 1GB"),
        ("--node chat.example.com", "without TLS"),
        ("--node chat.example.com:8883", "without a scheme or a port"),
        ("--node 10.0.0.256", "expected a host name"),
        ("--node 0.0.0.0", "at which others reach"),
        ("--node localhost,127.0.0.1,127.0.0.2", "two nodes have 127.0.0.1"),
        ("--node 127.0.0.1,127.0.0.2", "one node or three"),
        ("--node 127.0.0.1,10.0.0.12,10.0.0.13", "on a loopback address"),
        ("--proxy 10.0.0.7", "with --node"),
        ("--proxy nginx", "mqtt.proxy_protocol_from"),
        ("--backend localhost:3000", "http_groups"),
        ("--issuer https://id.example.com", "--audience"),
        ("--issuer id.example.com --audience web", "auth.oidc.issuer"),
        ("--userid-pattern (", "userid_pattern"),
        ("--data-dir site", "secrets.dir: is in the data directory"),
        ("--data-dir file/data", "is not a directory"),
    ] {
        operator.assert_refused(options, reason);
    }
}

#[test]
fn nothing_is_overwritten() {
    for existing in ["ciqadamq.toml", "backend.env", "secrets/pepper", "data/users/db"] {
        let operator = Operator::new();
        operator.write(existing, "old");
        let result = operator.command("init .").output().unwrap();
        assert_eq!(result.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&result.stderr).contains("overwrites nothing"), "{result:?}");
        assert_eq!(operator.read(existing), "old");
        assert_eq!(fs::read_dir(operator.path("")).unwrap().count(), 1);
    }
    let operator = Operator::with_certificate("localhost");
    symlink("missing", operator.path("backend.env")).unwrap();
    assert!(!operator.command("init .").output().unwrap().status.success());
    fs::remove_file(operator.path("backend.env")).unwrap();
    operator.check(&operator.run(&format!("init . {TLS}")));
}
