//! The files that `init --compose` writes. `one_server` runs them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ciqadamq_tests::programs::{self, output};
use serde_json::Value;

use super::{Operator, assert_has_lines};

const INIT: &str = "init site --compose --node talk.example.org --memory 2GB --disk 10GB";

#[test]
fn compose_accepts_the_files_and_publishes_only_the_ports_with_tls_and_that_of_the_authority() {
    let services = services(&written(INIT));
    let ports = services.values().flat_map(|service| list(&service["ports"]));
    let public = ports.filter(|port| port["host_ip"] != "127.0.0.1").map(|port| port["published"].as_str().unwrap());
    assert_eq!(BTreeSet::from_iter(public), BTreeSet::from(["443", "80", "8084", "8883"]));
    assert_eq!([&services["broker"]["mem_limit"], &services["broker"]["memswap_limit"]], ["2147483648"; 2]);
    assert_eq!(services["backend"]["environment"]["CIQADAMQ_WS_URLS"], "wss://talk.example.org:8084");
}

#[test]
fn compose_has_no_volume_to_delete_and_shows_each_service_only_its_own_secrets() {
    let operator = written(INIT);
    for (name, service) in services(&operator) {
        for volume in list(&service["volumes"]) {
            assert_eq!(volume["type"], "bind");
            // Docker would create a missing directory for root.
            let source = Path::new(volume["source"].as_str().unwrap());
            let metadata = source.metadata().unwrap();
            assert_eq!(service["user"], format!("{}:{}", metadata.uid(), metadata.gid()));
            let own = if name == "broker" { "site/secrets".into() } else { format!("site/secrets/{name}") };
            assert!(!source.starts_with(operator.path("site/secrets")) || source == operator.path(&own), "{volume}");
        }
    }
}

#[test]
fn no_file_has_the_sample_host_and_only_its_owner_can_read_it() {
    let operator = written(INIT);
    let paths = below(&operator.path("site"));
    assert!(paths.len() > 30, "{paths:?}");
    for path in paths {
        assert_eq!(path.metadata().unwrap().mode() & 0o077, 0, "{}", path.display());
        assert!(
            path.is_dir() || !fs::read_to_string(&path).unwrap().contains("chat.example.com"),
            "{}",
            path.display()
        );
    }
}

#[test]
fn the_options_for_logins_reach_the_brokers_file() {
    let operator = written(&format!("{INIT} --issuer https://id.example.org --audience web --userid-pattern u.+"));
    let lines = [r#"issuer = "https://id.example.org""#, r#"audience = ["web"]"#, r#"userid_pattern = "u.+""#];
    assert_has_lines(&operator.read("site/config/broker/ciqadamq.toml"), &lines);
}

#[test]
fn options_that_cannot_work_are_refused() {
    let operator = Operator::new();
    operator.assert_refused("--compose", "--node");
    for host in ["localhost", "chat", "192.0.2.1", "chat.localhost"] {
        operator.assert_refused(&format!("--compose --node {host}"), "a name in the public DNS");
    }
    operator.assert_refused("--compose --node my_chat.example.org", "underscore");
    operator.assert_refused("--compose --node a.example.org,b.example.org", "one node");
    operator.assert_refused("--compose --node a.example.org --backend http://app/events", "cannot be used with");
    operator
        .assert_refused("--compose --node a.example.org --memory 4GB --disk 9GB --userid-pattern (", "userid_pattern");
}

#[test]
fn an_existing_file_stops_the_command_before_it_writes() {
    for name in ["compose.yaml", ".env", "data/chat.db"] {
        let operator = Operator::new();
        operator.write(&format!("site/{name}"), "mine");
        let before = below(&operator.path("site"));
        let result = operator.command(INIT).output().unwrap();
        assert!(String::from_utf8_lossy(&result.stderr).contains("init overwrites nothing"), "{result:?}");
        assert_eq!(below(&operator.path("site")), before);
        assert_eq!(operator.read(&format!("site/{name}")), "mine");
    }
}

fn written(words: &str) -> Operator {
    let operator = Operator::new();
    operator.run(words);
    operator
}

fn services(operator: &Operator) -> serde_json::Map<String, Value> {
    let mut compose = programs::compose();
    compose.env_clear().env("HOME", operator.path("")).current_dir(operator.path("site"));
    // The output is a Compose file again, in which `$$` stands for the `$` of the directory's name.
    let json = output(compose.args(["config", "--format=json"])).replace("$$", "$");
    serde_json::from_value(serde_json::from_str::<Value>(&json).unwrap()["services"].take()).unwrap()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn below(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
    let deeper = paths.iter().filter(|path| path.is_dir()).flat_map(|path| below(path));
    deeper.chain(paths.iter().cloned()).collect()
}
