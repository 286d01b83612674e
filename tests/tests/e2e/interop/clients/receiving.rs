//! The clients of the manual, as they are printed, lose no message. `clients/manual/receiving.js` has the checks.

use ciqadamq_tests::{Broker, programs};
use serde_json::json;

use super::{printed, sample_options};

#[test]
fn mqtt_js_app_that_is_killed_in_a_backlog_stores_every_message() {
    run("kill");
}

#[test]
fn mqtt_js_app_reports_and_skips_what_it_cannot_decode() {
    run("unreadable");
}

#[test]
fn mqtt_js_app_retries_a_failed_store_before_the_next_message() {
    run("failure");
}

#[test]
fn mqtt_js_app_neither_overlaps_nor_acknowledges_a_store_across_a_reconnect() {
    run("reconnect");
}

fn run(story: &str) {
    let broker = Broker::start(sample_options());
    let backend = broker.superuser("backend");
    for (page, userid) in [("clients.md", "u1"), ("oidc.md", "u2")] {
        let phone = broker.user(userid);
        let setup = json!({
            "page": page,
            "javascript": printed("clients.md", "js") + &printed("recipes.md", "js"),
            "url": format!("ws://{}", broker.ws),
            "phone": {"userid": userid, "username": phone.username, "password": phone.password},
            "backend": {"username": backend.username, "password": backend.password},
            "file": broker.dir().join(format!("stored-by-{userid}")),
        });
        let mut node = programs::mqtt_js();
        node.arg(programs::script("manual/receiving.js")).arg(story).env("SETUP", setup.to_string());
        assert_eq!(programs::output(&mut node), "passed\n", "{page}");
    }
}
