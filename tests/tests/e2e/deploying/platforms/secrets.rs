//! The three nodes of Compose read their secrets from files, on a new site and after an upgrade.

use std::fs;
use std::path::Path;

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Random, Rest, Traffic, in_namespace, programs};
use serde_json::json;
use tempfile::TempDir;

use super::compose::{DEPLOY, Project};
use super::engine::Engine;
use super::machine::Machine;
use super::manual::commands;
use super::{BACKEND_URL, SECRETS};

#[test]
fn new_nodes_take_a_rotated_token_without_a_restart() {
    in_namespace(|| {
        let machine = Machine::new();
        let mut site = Engine::new(&machine, Project::checked_out(Path::new(DEPLOY)));
        let [create, start] = commands("containers.md", "Three nodes with Compose");
        site.shell(&create).unwrap();
        site.project.edit(".env", "#COMPOSE_FILE=", "COMPOSE_FILE=");
        site.project.edit(".env", "#PRESET_BACKEND_URL=", "PRESET_BACKEND_URL=");

        let files = |site: &Engine<'_>| [".env", "secrets/pepper"].map(|name| site.project.read(name));
        let before = files(&site);
        site.shell(&create).unwrap_err();
        assert_eq!(files(&site), before);

        site.shell(&start).unwrap();
        site.ready_nodes();
        programs::output(&mut site.node("node1").exec("check-config --production"));
        rotate_the_backends_token(&mut site);

        let untracked = site.shell("git init --quiet && git ls-files --others --exclude-standard").unwrap();
        assert!(untracked.contains("cluster.toml"), "{untracked}");
        assert!(!untracked.lines().any(|file| file == ".env" || file.starts_with("secrets")), "{untracked}");
    });
}

#[test]
fn running_nodes_of_the_released_files_move_their_secrets_into_files() {
    in_namespace(|| upgrade(&Machine::new(), || ()));
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_in_compose_is_upgraded_by_the_manuals_commands() {
    in_namespace(|| {
        let machine = Machine::new();
        let current = machine.binary.replace(Release::V2_8.binary());
        upgrade(&machine, || drop(machine.binary.replace(current)));
    });
}

/// Follows the upgrade guide under traffic, from a site of 2.8.0 with its own edits.
fn upgrade(machine: &Machine, build_image: impl FnOnce()) {
    let dir = TempDir::new().unwrap();
    Release::V2_8.unpack("deploy", dir.path());
    let project = Project::new(&dir.path().join("deploy"), &format!("PRESET_BACKEND_URL={BACKEND_URL}\nRUST_LOG=warn"));
    project.edit(".env", "#COMPOSE_FILE=", "COMPOSE_FILE=");
    project.edit("cluster.toml", "[mqtt]\n", "[mqtt]\nmax_mqueue_len = 32000\n");
    let mut site = Engine::started(machine, project);
    let traffic = Traffic::start(&site.ready_nodes(), &mut Random::from_env());

    site.project.check_out(Path::new(DEPLOY), &["cluster.toml"]);
    build_image();
    let [check, replace] = commands("upgrade.md", "Compose");
    site.shell(&check).unwrap();
    site.shell(&replace).unwrap();
    traffic.wait_progress();

    let [into_files] = commands("upgrade.md", "Secrets in files");
    site.shell(&into_files).unwrap();
    for (variable, file, value) in SECRETS {
        assert_eq!(site.project.read(&format!("secrets/{file}")).trim(), value);
        site.project.edit(".env", &format!("\n{variable}={value}"), "");
    }
    site.shell(&replace).unwrap();
    rotate_the_backends_token(&mut site);
    traffic.finish();
}

/// Checks that every node takes the new token at once, and still takes the old one.
fn rotate_the_backends_token(site: &mut Engine<'_>) {
    let nodes = site.ready_nodes();
    let file = site.project.path("secrets/api-token-backend");
    let old = fs::read_to_string(&file).unwrap();
    site.changed.clear();
    let [rotate] = commands("containers.md", "Rotating a token");
    site.shell(&rotate).unwrap();
    let new = fs::read_to_string(&file).unwrap();
    assert_ne!(new, old);

    let message = json!({"topic": "chat/u1/inbox", "payload": "hello", "qos": 1});
    for node in nodes {
        for token in [&new, &old] {
            let response = Rest::new(node.rest.addr, token.trim().into()).post("/api/v1/publish", &message);
            assert_eq!(response.status, 200, "{}", response.text());
        }
    }
    assert_eq!(site.changed, [""; 0]);
}
