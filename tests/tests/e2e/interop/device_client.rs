//! The package in `clients/js`, in Node.js and in Chromium. The scripts in `clients/device` have the checks.

use std::env;

use ciqadamq_tests::fixtures::{CLIENT_DATABASE, Release};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, TlsFiles, free_addresses, programs};
use serde_json::{Value, json};

#[test]
fn client_js_passes_its_unit_and_model_tests() {
    let package = programs::client_modules().with_file_name("package");
    assert!(programs::find("npm").args(["test", "--silent"]).current_dir(package).status().unwrap().success());
}

#[test]
fn client_js_app_that_is_killed_in_a_backlog_stores_every_message() {
    run_alone("receiving.js", "kill", BrokerOptions::chat());
}

#[test]
fn client_js_reports_and_skips_what_it_cannot_decode() {
    run_alone("receiving.js", "unreadable", BrokerOptions::chat());
}

#[test]
fn client_js_stays_connected_while_a_handler_fails_for_longer_than_the_keep_alive() {
    run_alone("receiving.js", "failure", BrokerOptions::chat());
}

#[test]
fn client_js_neither_overlaps_nor_acknowledges_a_store_across_a_reconnect() {
    run_alone("receiving.js", "reconnect", BrokerOptions::chat());
}

#[test]
fn client_js_gets_a_retained_message_that_its_queue_has_lost() {
    run_alone("receiving.js", "retained", BrokerOptions::chat());
}

#[test]
fn client_js_reloads_the_history_only_after_a_loss() {
    run_alone("receiving.js", "gap", BrokerOptions::chat());
}

#[test]
fn client_js_acknowledges_qos_2_after_the_store_too() {
    run_alone("receiving.js", "qos2", BrokerOptions::chat());
}

#[test]
fn client_js_starts_no_callback_after_close() {
    run_alone("receiving.js", "closing", BrokerOptions::chat());
}

#[test]
fn client_js_awaits_decode_and_goes_on_after_its_rejection() {
    run_alone("receiving.js", "decoding", BrokerOptions::chat());
}

#[test]
fn client_js_adds_and_drops_filters_on_one_connection() {
    run_alone("receiving.js", "filters", BrokerOptions::chat());
}

#[test]
fn client_js_tells_a_phone_that_starts_from_a_backup_of_its_gap() {
    run_alone("receiving.js", "restored", BrokerOptions::chat());
}

#[test]
fn client_js_sends_an_unconfirmed_text_after_a_pause() {
    run_alone("sending.js", "pause", BrokerOptions::chat());
}

#[test]
fn client_js_goes_on_after_a_forbidden_text_has_closed_its_connection() {
    run_alone("sending.js", "forbidden", BrokerOptions::chat().set("acl.on_deny", "disconnect"));
}

#[test]
fn client_js_sends_the_largest_packet_and_refuses_a_larger_one() {
    run_alone("sending.js", "size", BrokerOptions::chat().set("mqtt.max_packet_size", 2000));
}

#[test]
fn client_js_sends_bytes_and_rejects_them_inside_a_body() {
    run_alone("sending.js", "bytes", BrokerOptions::chat());
}

#[test]
fn client_js_sends_its_outbox_before_it_pauses() {
    run_alone("sending.js", "leaving", BrokerOptions::chat());
}

#[test]
fn client_js_keeps_a_text_until_a_backend_has_subscribed() {
    run_alone("sending.js", "unheard", BrokerOptions::chat());
}

#[test]
fn client_js_stops_after_a_takeover() {
    run_alone("connecting.js", "takeover", BrokerOptions::chat());
}

#[test]
fn client_js_lets_node_js_exit_whenever_it_is_closed() {
    run_alone("connecting.js", "close", BrokerOptions::chat());
}

#[test]
fn client_js_trusts_only_the_given_authority() {
    let [tls, wss] = free_addresses();
    let files = TlsFiles::issue(&["127.0.0.1"]);
    let options = BrokerOptions::chat()
        .set("mqtt.tls_addr", tls.to_string())
        .set("mqtt.wss_addr", wss.to_string())
        .set("mqtt.tls_cert", TlsFiles::CHAIN)
        .set("mqtt.tls_key", TlsFiles::KEY);
    let broker = Broker::start_with_files(options, |dir| files.install(dir));
    let urls = [format!("mqtts://{tls}"), format!("wss://{wss}")];
    run("connecting.js", "tls", &broker, &json!({"urls": urls, "ca": files.ca}));
}

#[test]
fn client_js_link_carries_packets_of_every_size() {
    run_alone("links.js", "sizes", BrokerOptions::chat());
}

#[test]
fn client_js_link_repeats_what_a_cut_has_interrupted() {
    run_alone("links.js", "cut", BrokerOptions::chat());
}

#[test]
fn client_js_link_is_replaced_after_a_change_of_network() {
    run_alone("links.js", "moved", BrokerOptions::chat());
}

#[test]
fn client_js_link_carries_a_large_message_on_a_slow_network() {
    run_alone("links.js", "slow", BrokerOptions::chat());
}

#[test]
fn client_js_link_passes_its_stories_with_mosquitto_behind_nginx() {
    let files = TlsFiles::issue(&["127.0.0.1"]);
    for story in ["sizes", "cut", "moved", "slow"] {
        // Mosquitto takes this broker's place. The stories use only its directory and its logins.
        let broker = Broker::start_with_files(BrokerOptions::chat(), |dir| files.install(dir));
        let [tcp, ws, wss] = free_addresses();
        let details = json!({
            "mosquitto": programs::locate("mosquitto"),
            "nginx": programs::locate("nginx"),
            "addresses": {"tcp": tcp.to_string(), "ws": ws.to_string(), "wss": wss.to_string()},
            "chain": broker.dir().join(TlsFiles::CHAIN),
            "key": broker.dir().join(TlsFiles::KEY),
            "ca": files.ca,
        });
        run("links.js", story, &broker, &details);
    }
}

#[test]
fn client_js_in_chromium_keeps_its_outbox_across_a_reload_and_a_kill() {
    run_alone("pages.js", "outbox", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_sends_the_outbox_that_a_released_package_has_stored() {
    for release in Release::V2_8.and_later() {
        let details = json!({"database": release.path(CLIENT_DATABASE)});
        run("pages.js", "released", &Broker::start(BrokerOptions::chat()), &details);
    }
}

#[test]
fn client_js_in_chromium_stores_a_whole_backlog_across_a_reload_and_a_kill() {
    run_alone("pages.js", "backlog", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_connects_after_a_late_token() {
    run_alone("pages.js", "token", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_stays_connected_in_a_quiet_tab_with_a_strict_policy() {
    run_alone("pages.js", "quiet", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_chats_on_a_page_without_tls() {
    run_alone("pages.js", "plain", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_serves_two_tabs() {
    run_alone("pages.js", "tabs", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_keeps_a_text_that_follows_the_clearing_of_the_site() {
    run_alone("pages.js", "cleared", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_keeps_its_outbox_under_the_login_of_another_person() {
    run_alone("pages.js", "stranger", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_notices_a_change_of_network() {
    run_alone("pages.js", "moved", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_receives_a_large_message_on_a_slow_network() {
    run_alone("pages.js", "slow", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_lets_one_of_three_tabs_send_their_outbox() {
    run_alone("pages.js", "shared", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_cancels_a_text_and_clears_the_storage_in_every_tab() {
    run_alone("pages.js", "cancel", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_stops_after_a_takeover() {
    run_alone("pages.js", "takeover", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_keeps_the_order_of_texts_without_a_quorum() {
    let cluster = Cluster::start_lean(3, |_| BrokerOptions::chat());
    run("pages.js", "quorum", &cluster[1], &json!({"peerPids": [cluster[2].pid(), cluster[3].pid()]}));
}

#[test]
fn client_js_from_its_tarball_works_in_node_js_and_has_types() {
    run_alone("tarball.js", "node", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_from_its_tarball_works_with_a_script_tag_and_with_vite() {
    run_alone("tarball.js", "browser", BrokerOptions::chat());
}

#[test]
fn client_js_from_its_tarball_runs_an_app_in_jest() {
    run_alone("apps.js", "jest", BrokerOptions::chat());
}

#[test]
fn client_js_from_its_tarball_runs_an_app_that_metro_has_bundled() {
    run_alone("apps.js", "metro", BrokerOptions::chat());
}

#[test]
fn client_js_in_chromium_from_its_tarball_runs_an_app_with_the_documented_react_hook() {
    run_alone("apps.js", "react", BrokerOptions::chat());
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
