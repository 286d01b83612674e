//! The warnings about a mistaken userid, and about bans that can end unnoticed.

use std::fs;

use ciqadamq_tests::mqtt::reason::NOT_AUTHORIZED;
use ciqadamq_tests::{Broker, BrokerOptions, Response, Version};
use serde_json::json;

const NO_STORE: &str = "earlier bans and logouts have ended";

fn kinds(response: &Response) -> Vec<String> {
    assert_eq!(response.status, 200, "{}", response.text());
    let body = response.json();
    body["warnings"].as_array().into_iter().flatten().map(|one| one["kind"].as_str().unwrap().to_owned()).collect()
}

fn log_out_and_ban(broker: &Broker, userid: &str) -> [Response; 2] {
    let path = format!("/api/v1/userids/{userid}");
    [broker.rest.call("POST", &format!("{path}/logout"), None), broker.rest.patch(&path, &json!({"disabled": true}))]
}

#[test]
fn a_login_name_in_place_of_a_userid_does_not_look_like_a_success() {
    let broker = Broker::start_default();
    let mut phone = broker.client(&broker.create("ann", "u1", false, false), Version::V5, "phone");
    let read = broker.rest.get("/api/v1/userids/ann");
    for response in log_out_and_ban(&broker, "ann").iter().chain([&read]) {
        assert_eq!(kinds(response), ["login_name"]);
        assert!(response.text().contains("ann is a login name with the user id u1"), "{}", response.text());
    }
    for command in ["logout", "ban", "erase", "show", "unban", "clear-logout"] {
        assert!(broker.cli(&format!("userids {command} ann"), 0).contains("warning: ann is a login name"));
    }
    // Scripts read the standard output and the status, which no warning changes.
    for (command, said) in
        [("logout", "logged out ann\n"), ("unban", "ann is not banned now\n"), ("erase", "erased ann\n")]
    {
        let output = broker.run(&["--config", "ciqadamq.toml", "userids", command, "ann"]);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), said);
    }
    assert_eq!(broker.rest.delete("/api/v1/userids/ann").status, 204);
    assert!(phone.ping());

    // One person's userid may be another's login name.
    broker.create("bob", "ann", false, false);
    assert_eq!(broker.rest.delete("/api/v1/userids/ann").status, 204);
    assert_eq!(broker.rest.listed("users", "username"), ["ann"]);
    assert!(log_out_and_ban(&broker, "u1").iter().all(|response| kinds(response).is_empty()));
}

#[test]
fn a_session_store_in_memory_warns_that_a_restart_ends_the_bans() {
    const WARNING: &str = "bans and logouts";
    for options in [
        BrokerOptions::new().set("mqtt.persist_messages", false),
        BrokerOptions::new().set("mqtt.durability", "memory"),
        BrokerOptions::new().set("plugins.disable", ["ciqadamq-session-store"]),
    ] {
        let broker = Broker::start(options);
        assert!(broker.log().lines().any(|line| line.contains("WARN") && line.contains(WARNING)), "{}", broker.log());
        assert!(log_out_and_ban(&broker, "u1").iter().all(|response| kinds(response) == ["in_memory"]));
        for command in ["check-config", "userids ban u1", "userids logout u1", "userids erase u1"] {
            let said = broker.cli(command, 0);
            assert!(said.lines().any(|line| line.starts_with("warning") && line.contains(WARNING)), "{said}");
        }
    }
}

#[test]
fn a_discarded_store_and_a_restore_warn_of_the_bans_that_they_end() {
    let mut broker = Broker::start_default();
    let ann = broker.user("ann");
    let login = ann.connect(Version::V5, "phone");
    broker.cli("backup saved", 0);
    broker.rest.set_banned("ann", true);
    broker.restart();
    assert_eq!(broker.connect(&login).refused(), NOT_AUTHORIZED);
    assert!(!broker.log().contains(NO_STORE), "{}", broker.log());

    broker.sigterm();
    assert!(broker.cli("store discard", 0).contains("All bans and logouts end"));
    broker.start_again();
    assert!(broker.log().lines().any(|line| line.contains("WARN") && line.contains(NO_STORE)), "{}", broker.log());
    assert!(broker.connect(&login).is_accepted());

    let restored = Broker::start_default();
    fs::copy(broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    assert!(restored.cli("restore saved", 0).contains("warning: the bans, logouts and erasures"));
}
