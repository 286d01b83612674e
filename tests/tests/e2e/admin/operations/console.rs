//! The console in a browser, and the API under generated requests.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::programs::{find, script, text};
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Version, eventually, free_addresses, random_token, shipped_config,
};
use serde_json::json;

use super::amqp_queues::{declare_exchange, declare_queue};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/ciqadamq-rest/console");

#[test]
fn every_file_of_the_console_is_embedded() {
    let broker = Broker::start_default();
    assert_eq!(broker.rest.get("/").header("location"), Some("/console"));
    let page = broker.rest.get("/console/");
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    for file in fs::read_dir(SOURCE).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let expected = if name.ends_with(".json") || name.ends_with(".ts") { 404 } else { 200 };
        assert_eq!(broker.rest.get(&format!("/console/{name}")).status, expected, "{name}");
    }
}

#[test]
fn typescript_accepts_the_console_with_the_types_of_the_openapi_document() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("console-types");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("openapi.json"), Broker::start_default().rest.get("/api/v1/openapi.json").body).unwrap();
    // TypeScript finds no files in a path with `..`.
    let source = fs::canonicalize(SOURCE).unwrap();
    // The console's own file finds the types only in the default target directory.
    let config = json!({
        "extends": source.join("tsconfig.json"),
        "include": [source],
        "compilerOptions": {"paths": {"openapi": ["./openapi.d.ts"]}},
    });
    fs::write(dir.join("tsconfig.json"), config.to_string()).unwrap();

    let bin = env::var_os("CIQADAMQ_CONSOLE_TYPES");
    for (program, args) in [("openapi-typescript", &["openapi.json", "--output", "openapi.d.ts"][..]), ("tsc", &[])] {
        let mut command = bin.as_ref().map_or_else(|| find(program), |bin| Command::new(Path::new(bin).join(program)));
        let output = command.args(args).current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{program}:\n{}", text(&output));
    }
}

#[test]
fn chromium_operates_three_nodes() {
    let read_token = random_token();
    let [users_token, publish_token] = [(); 2].map(|()| random_token());
    let amqp = free_addresses::<3>();
    let mut cluster = Cluster::prepare(3, |n| {
        let options = with_secret(BrokerOptions::new()).env("API_READ_TOKEN", &read_token);
        let options = options.set("plugins.dir", ".").set("plugins.enable", ["rmqtt-delayed", "rmqtt-auth-jwt"]);
        let options = options.set("api.tokens.signup.scopes", ["users"]).env("API_TOKEN_SIGNUP", &users_token);
        let options = options.set("api.tokens.push.scopes", ["publish"]).env("API_TOKEN_PUSH", &publish_token);
        options.set("rabbitmq.amqp_addr", amqp[usize::from(n) - 1].to_string())
    });
    for n in cluster.ids() {
        fs::write(cluster[n].dir().join("rmqtt-auth-jwt.toml"), shipped_config("plugins/rmqtt-auth-jwt.toml")).unwrap();
        cluster[n].spawn();
    }
    cluster.wait_ready();
    cluster.wait_session_voters(&[1, 2, 3]);
    declare_queue(&cluster[1], "backend.device-status.eu-central.processing_v2", "status.*.#");
    declare_exchange(&cluster[1], "device-status");
    let setup = json!({
        "chromium": find("chromium").get_program().to_str(),
        "api": format!("http://{}", cluster[1].rest.addr),
        "mqtt": format!("mqtt://{}", cluster[2].tcp),
        "amqp": {"host": amqp[1].ip(), "port": amqp[1].port()},
        "node3Pid": cluster[3].pid(),
        "token": cluster[1].rest.token,
        "readToken": read_token,
        "usersToken": users_token,
        "publishToken": publish_token,
        "externalToken": token(SECRET, &json!({"sub": "u2"})),
        "screenshots": concat!(env!("CARGO_TARGET_TMPDIR"), "/console"),
    });
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default());
    assert!(node.arg(script("console.js")).env("SETUP", setup.to_string()).status().unwrap().success());
}

#[test]
fn chromium_shows_the_backend_of_an_http_group() {
    let app = Application::start();
    let url = format!("http://{}/events?key=private-value", app.addr);
    let broker = Broker::start(app.options().set("http_groups.app.url", url));
    broker.client(&broker.user("u1"), Version::V5, "phone").publish_ok("chatsync", "hello", 1);
    let setup = json!({
        "chromium": find("chromium").get_program().to_str(),
        "api": format!("http://{}", broker.rest.addr),
        "token": broker.rest.token,
        "origin": format!("http://{}", app.addr),
        "screenshot": concat!(env!("CARGO_TARGET_TMPDIR"), "/console/http-group.png"),
    });
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default());
    assert!(node.arg(script("console_http_group.js")).env("SETUP", setup.to_string()).status().unwrap().success());
}

#[test]
fn chromium_hides_internal_sessions_until_they_are_asked_for() {
    let app = Application::start();
    let broker = Broker::start(app.options().set("http_groups.app.filters", ["chatsync", "updates"]));
    let internal = ["$bridge/http+app/chatsync", "$bridge/http+app/updates"];
    eventually("the group has its sessions", || internal.iter().try_for_each(|id| broker.rest.session(id).map(drop)));
    // The devices fill more than a page, and one of them sorts before the internal sessions.
    let devices = Vec::from_iter(["!first".into()].into_iter().chain((10..62).map(|n| format!("phone-{n}"))));
    let user = broker.user("u1");
    let connect = |id: &String| broker.connect(&user.connect(Version::V5, id).keep_alive(0)).accepted();
    let _connections = Vec::from_iter(devices.iter().map(connect));
    let setup = json!({
        "chromium": find("chromium").get_program().to_str(),
        "api": format!("http://{}", broker.rest.addr),
        "token": broker.rest.token,
        "devices": devices,
        "internal": internal,
        "screenshot": concat!(env!("CARGO_TARGET_TMPDIR"), "/console/internal-sessions.png"),
    });
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default());
    node.arg(script("console_internal_sessions.js")).env("SETUP", setup.to_string());
    assert!(node.status().unwrap().success());
}

#[test]
fn schemathesis_finds_no_server_error() {
    let broker = Broker::start_default();
    let mut run = env::var_os("CIQADAMQ_SCHEMATHESIS").map_or_else(|| find("schemathesis"), Command::new);
    run.args(["run", &format!("http://{}/api/v1/openapi.json", broker.rest.addr)])
        .args(["--header", &format!("Authorization: Bearer {}", broker.rest.token)])
        .args(["--checks", "not_a_server_error,response_schema_conformance,content_type_conformance"])
        .args(["--max-examples", "30", "--seed", "1"])
        .env("BROKER_URL", format!("http://{}", broker.rest.addr))
        .env("PYTHONPATH", script(""))
        .envs([("SCHEMATHESIS_HOOKS", "schemathesis_hooks"), ("PYTHONDONTWRITEBYTECODE", "1")]);
    assert!(run.current_dir(broker.dir()).status().unwrap().success());
}
