//! The site that `init --preset chat` writes.

use super::{Operator, TLS, assert_has_lines};

const SIZING: &str = include_str!("../../../../../docs/operating/sizing.md");

#[test]
fn the_preset_adds_only_one_key_to_the_listed_settings() {
    let operator = Operator::new();
    // With more memory, the machine's limit of open files could lower the listed connections.
    let options = "--memory 512MB --disk 20GB --data-dir data --backend http://localhost:3000";
    let listed = operator.check(&operator.run(&format!("init listed {options}"))).remove(0);
    let named = operator.check(&operator.run(&format!("init named {options} --preset chat"))).remove(0);
    let listed = listed.replace("/listed/", "/named/");
    let is_new = |line: &&str| !line.starts_with('#') && !listed.lines().any(|old| old == *line);
    let keys: Vec<_> = named.lines().filter(is_new).filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(keys, ["name", "memory", "disk", "backend_url", "tcp_nodelay"]);
    assert!(named.contains("# from the preset chat\nmsg_max_msgs = 3019000\n"), "{named}");
}

#[test]
fn sizes_that_the_options_lack_are_written_down() {
    let operator = Operator::new();
    operator.check(&operator.run("init site --preset chat"));
    let file = operator.read("site/ciqadamq.toml");
    assert!(file.contains("\nmemory = \"") && file.contains("\ndisk = \""), "{file}");
}

#[test]
fn one_edit_changes_all_nodes() {
    let operator = Operator::with_certificate("a,b,c");
    let options = "--preset chat --memory 1GB --disk 5GB --backend https://example.com --userid-pattern u[0-9]+";
    let printed = operator.run(&format!("init site {TLS} --node a,b,c {options}"));
    let own = operator.read("site/node2.toml");
    let keys: Vec<_> = own.lines().filter_map(|line| line.split_once(" = ")).map(|(key, _)| key).collect();
    assert_eq!(keys, ["include", "url", "node_id"]);

    let shared = operator.read("site/site.toml") + "\n[http_groups.backend]\nmax_requests = 4\n";
    operator.write("site/site.toml", &shared);
    for (config, id) in operator.check(&printed).iter().zip(1..) {
        assert_has_lines(config, &[&format!("node_id = {id}"), r#"disable = ["rmqtt-cluster-raft"]"#]);
        assert!(config.contains("batches = true, max_requests = 4") && config.contains("u[0-9]+"), "{config}");
    }
}

#[test]
fn a_site_behind_a_proxy_passes_the_check_without_options() {
    let operator = Operator::new();
    let options = "--preset chat --memory 1GB --proxy 10.0.0.7 --node 10.0.0.11,10.0.0.12,10.0.0.13";
    operator.assert_refused(&format!("{options} --backend http://app.example.com"), "http_groups.backend.url");
    let printed = operator.run(&format!("init site {options} --backend http://10.0.0.20:3000"));
    assert!(!printed.contains("--accept"), "{printed}");
    assert_has_lines(&operator.check(&printed)[1], &[r#"tcp_addr = "10.0.0.12:1883""#, "tls_at_proxy = true"]);
}

#[test]
fn init_prints_the_users_that_the_manual_lists() {
    let operator = Operator::with_certificate("localhost");
    let table = SIZING.lines().skip_while(|line| !line.starts_with("| memory | disk |")).skip(2);
    let rows: Vec<_> = table.take_while(|line| line.starts_with('|')).map(|line| line.replace(',', "")).collect();
    assert!(rows.len() >= 4, "{rows:?}");
    for row in rows {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let [_, memory, disk, messages, connections, users, _] = cells[..] else { panic!("{row}") };
        let printed =
            operator.run(&format!("init {memory}-{disk} {TLS} --preset chat --memory {memory} --disk {disk}"));
        for part in [
            format!("store: up to {messages} messages"),
            format!("connections: up to {connections}, at 15 kB"),
            format!("users: {users}, before"),
        ] {
            assert!(printed.contains(&part), "no `{part}` in:\n{printed}");
        }
    }
}
