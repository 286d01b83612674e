//! A login that cannot start another session.

use ciqadamq_tests::{Broker, BrokerOptions, Version};

use super::super::{QUOTA_EXCEEDED, backend};
use super::{expect_problem, only_problem};

const SESSIONS_MAX: u8 = 25;

#[test]
fn a_login_that_closed_tabs_lock_out_is_named_and_the_remedy_lets_it_in() {
    let broker = Broker::start(BrokerOptions::new().set("limits.sessions_per_user", i64::from(SESSIONS_MAX)));
    let (ann, bob) = (broker.user("ann"), broker.user("bob"));
    broker.leave_session(&bob, "other", &["chat/bob/#"]);
    let mut phone = broker.resume_session(&ann, "phone");
    for tab in 0..SESSIONS_MAX {
        broker.leave_session(&ann, &format!("tab{tab}"), &["chat/ann/#"]);
    }
    assert!(broker.rest.problems().is_empty(), "a new tab evicts an empty session");

    backend(&broker).publish_ok("chat/ann/inbox", "private", 1);
    let new_tab = ann.connect(Version::V5, "new").persistent(3600);
    assert_eq!(broker.connect(&new_tab).refused(), QUOTA_EXCEEDED);
    expect_problem(&broker, "too_many_sessions", "ann", &["ann-token", "1 online and 24 offline", "sessions_per_user"]);

    let problem = only_problem(&broker);
    let command = problem["remedy"].as_str().unwrap().split('`').nth(1).unwrap();
    let said = broker.cli(command.strip_prefix("ciqadamq ").unwrap(), 0);
    assert!(said.contains("deleted 24 offline sessions and 24 messages of ann-token"), "{said}");
    let _tab = broker.connect(&new_tab).accepted();
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
    assert!(phone.ping() && broker.rest.session("other").is_some());
}

#[test]
fn a_login_whose_clients_are_all_connected_gets_no_remedy_that_deletes() {
    let broker = Broker::start(BrokerOptions::new().set("limits.sessions_per_user", 1));
    let fleet = broker.user("fleet");
    let first = broker.client(&fleet, Version::V5, "first");
    assert_eq!(broker.connect(&fleet.connect(Version::V5, "second")).refused(), QUOTA_EXCEEDED);
    expect_problem(&broker, "too_many_sessions", "fleet", &["a login of its own", "change limits.sessions_per_user"]);
    assert!(!broker.cli("status", 1).contains("prune"));

    let spare = broker.create("spare", "fleet", false, false);
    let third = broker.client(&spare, Version::V5, "third");
    assert_eq!(broker.connect(&spare.connect(Version::V5, "fourth")).refused(), QUOTA_EXCEEDED);
    let status = broker.cli("status", 1);
    assert!(status.contains("login fleet-token") && status.contains("login spare"), "{status}");

    third.disconnect();
    broker.rest.wait_gone("third");
    first.disconnect();
    broker.rest.wait_gone("first");
    assert!(broker.rest.problems().is_empty());
}
