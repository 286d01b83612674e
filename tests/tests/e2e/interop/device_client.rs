//! The package in `clients/js`, in Node.js and in Chromium. The scripts in `clients/device` have the checks.

use std::env;

use ciqadamq_tests::fixtures::{CLIENT_DATABASE, Release};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, TlsFiles, free_addresses, programs};
use serde_json::{Value, json};

use crate::backends::chat::retention::sample_options;

#[test]
fn client_js_passes_its_unit_and_model_tests() {
    let package = programs::client_modules().with_file_name("package");
    assert!(programs::find("npm").args(["test", "--silent"]).current_dir(package).status().unwrap().success());
}

#[test]
fn client_js_app_that_is_killed_in_a_backlog_stores_every_message() {
    run_alone("receiving.js", "kill", sample_options());
}

#[test]
fn client_js_reports_and_skips_what_it_cannot_decode() {
    run_alone("receiving.js", "unreadable", sample_options());
}

#[test]
fn client_js_stays_connected_while_a_handler_fails_for_longer_than_the_keep_alive() {
    run_alone("receiving.js", "failure", sample_options());
}

#[test]
fn client_js_neither_overlaps_nor_acknowledges_a_store_across_a_reconnect() {
    run_alone("receiving.js", "reconnect", sample_options());
}

#[test]
fn client_js_gets_a_retained_message_that_its_queue_has_lost() {
    run_alone("receiving.js", "retained", sample_options());
}

#[test]
fn client_js_reloads_the_history_only_after_a_loss() {
    run_alone("receiving.js", "gap", sample_options());
}

#[test]
fn client_js_acknowledges_qos_2_after_the_store_too() {
    run_alone("receiving.js", "qos2", sample_options());
}

#[test]
fn client_js_sends_an_unconfirmed_text_after_a_pause() {
    run_alone("sending.js", "pause", sample_options());
}

#[test]
fn client_js_goes_on_after_a_forbidden_text_has_closed_its_connection() {
    run_alone("sending.js", "forbidden", sample_options().set("acl.on_deny", "disconnect"));
}

#[test]
fn client_js_sends_the_largest_packet_and_refuses_a_larger_one() {
    run_alone("sending.js", "size", sample_options().set("mqtt.max_packet_size", 2000));
}

#[test]
fn client_js_stops_after_a_takeover() {
    run_alone("connecting.js", "takeover", sample_options());
}

#[test]
fn client_js_lets_node_js_exit_whenever_it_is_closed() {
    run_alone("connecting.js", "close", sample_options());
}

#[test]
fn client_js_trusts_only_the_given_authority() {
    let [tls, wss] = free_addresses();
    let files = TlsFiles::issue(&["127.0.0.1"]);
    let options = sample_options()
        .set("mqtt.tls_addr", tls.to_string())
        .set("mqtt.wss_addr", wss.to_string())
        .set("mqtt.tls_cert", TlsFiles::CHAIN)
        .set("mqtt.tls_key", TlsFiles::KEY);
    let broker = Broker::start_with_files(options, |dir| files.install(dir));
    let urls = [format!("mqtts://{tls}"), format!("wss://{wss}")];
    run("connecting.js", "tls", &broker, &json!({"urls": urls, "ca": files.ca}));
}

#[test]
fn client_js_in_chromium_keeps_its_outbox_across_a_reload_and_a_kill() {
    run_alone("pages.js", "outbox", sample_options());
}

#[test]
fn client_js_in_chromium_sends_the_outbox_that_a_released_package_has_stored() {
    for release in Release::V2_8.and_later() {
        let details = json!({"database": release.path(CLIENT_DATABASE)});
        run("pages.js", "released", &Broker::start(sample_options()), &details);
    }
}

#[test]
fn client_js_in_chromium_stores_a_whole_backlog_across_a_reload_and_a_kill() {
    run_alone("pages.js", "backlog", sample_options());
}

#[test]
fn client_js_in_chromium_connects_after_a_late_token() {
    run_alone("pages.js", "token", sample_options());
}

#[test]
fn client_js_in_chromium_stays_connected_in_a_quiet_tab_with_a_strict_policy() {
    run_alone("pages.js", "quiet", sample_options());
}

#[test]
fn client_js_in_chromium_chats_on_a_page_without_tls() {
    run_alone("pages.js", "plain", sample_options());
}

#[test]
fn client_js_in_chromium_serves_two_tabs() {
    run_alone("pages.js", "tabs", sample_options());
}

#[test]
fn client_js_in_chromium_stops_after_a_takeover() {
    run_alone("pages.js", "takeover", sample_options());
}

#[test]
fn client_js_in_chromium_keeps_the_order_of_texts_without_a_quorum() {
    let cluster = Cluster::start_lean(3, |_| sample_options());
    run("pages.js", "quorum", &cluster[1], &json!({"peerPids": [cluster[2].pid(), cluster[3].pid()]}));
}

#[test]
fn client_js_from_its_tarball_works_in_node_js_and_has_types() {
    run_alone("tarball.js", "node", sample_options());
}

#[test]
fn client_js_in_chromium_from_its_tarball_works_with_a_script_tag_and_with_vite() {
    run_alone("tarball.js", "browser", sample_options());
}

fn run_alone(script: &str, story: &str, options: BrokerOptions) {
    run(script, story, &Broker::start(options), &Value::Null);
}

/// The script gets `details` with the broker's addresses and two logins.
fn run(script: &str, story: &str, broker: &Broker, details: &Value) {
    let phone = broker.user("u1");
    let backend = broker.superuser("backend");
    let setup = json!({
        "tcp": broker.tcp.to_string(),
        "ws": broker.ws.to_string(),
        "api": {"addr": broker.rest.addr.to_string(), "token": broker.rest.token},
        "phone": {"username": phone.username, "password": phone.password},
        "backend": {"username": backend.username, "password": backend.password},
        "dir": broker.dir(),
        "chromium": programs::locate("chromium"),
        "details": details,
    });
    let modules = [programs::client_modules().into()].into_iter().chain(env::var_os("CIQADAMQ_BROWSER_MODULES"));
    let mut node = programs::client_js();
    node.env("NODE_PATH", env::join_paths(modules).unwrap()).env("SETUP", setup.to_string());
    assert_eq!(programs::output(node.arg(programs::script("device").join(script)).arg(story)), "passed\n");
}
