//! What a login with a token may do, and for how long.

use std::time::UNIX_EPOCH;

use ciqadamq_tests::mqtt::{Packet, Value, id};
use ciqadamq_tests::oidc::Provider;
use ciqadamq_tests::{BrokerOptions, Cluster, Connect, Host, Version, eventually, unix_secs};
use serde_json::json;

use super::{Key, Site, changed, claims, login, trusting};

fn with_client_id(connect: Connect, client_id: &str) -> Connect {
    Connect { client_id: client_id.into(), ..connect }.persistent(600)
}

#[test]
fn a_connection_ends_with_its_token_and_the_session_waits_for_the_next() {
    let site = Site::start(BrokerOptions::new());
    let mut backend = site.broker.watch();
    // Long enough for the login on a busy machine.
    let expiry = unix_secs() as f64 + 5.5;
    let short = with_client_id(site.login("ann", &json!({"exp": expiry})), "phone").keep_alive(0);
    let mut phone = site.broker.connect(&short).accepted().0;
    phone.subscribe(&["chat/ann/#"]);
    let Packet::Disconnect { code: 0x87, properties } = phone.packet() else { panic!("no DISCONNECT 0x87") };
    assert!(UNIX_EPOCH.elapsed().unwrap().as_secs_f64() >= expiry, "closed before the expiry");
    assert_eq!(properties.get(id::REASON_STRING), Some(&Value::Bytes("the credential has expired".into())));

    backend.publish("chat/ann/m", "meanwhile");
    assert_eq!(site.broker.connect(&short).refused(), 0x87);
    assert_eq!(site.broker.connect(&with_client_id(site.login("bob", &json!({})), "phone")).refused(), 0x87);
    let renewed = with_client_id(site.login("ann", &json!({})), "phone");
    site.broker.connect(&renewed).accepted().0.expect("chat/ann/m", "meanwhile");
}

#[test]
fn a_token_gets_no_rights_from_its_claims_or_a_superusers_userid() {
    let site = Site::start(BrokerOptions::new());
    let grants = json!({"superuser": true, "acl": [{"permission": "allow", "action": "all", "topic": "#"}]});
    assert!(!site.broker.connect(&site.login("ann", &grants)).accepted().0.may_subscribe("#"));

    site.broker.create("backend", "b1", true, false);
    assert_eq!(site.broker.connect(&site.login("b1", &json!({}))).refused(), 0x87);
    assert!(site.broker.rest.get("/api/v1/users/b1/failed-logins").text().contains("a superuser's"));
}

#[test]
fn a_token_with_a_trusted_name_is_not_trusted() {
    let site = Site::start(BrokerOptions::new().set("limits.trusted_users", ["worker"]).set("acl.enabled", false));
    assert_eq!(site.broker.rest.call("PUT", "/api/v1/groups/workers%2Fjobs", None).status, 201);
    let may_join = |connect: &Connect| site.broker.connect(connect).accepted().0.may_subscribe("$share/workers/jobs");
    assert!(!may_join(&site.login("worker", &json!({}))));
    assert!(may_join(&site.broker.create("worker", "w", false, false).connect(Version::V5, "w")));
}

#[test]
fn a_built_in_user_keeps_its_name_and_may_share_its_userid() {
    let site = Site::start(BrokerOptions::new());
    let account = site.broker.create("ann@example.com", "ann", false, false);
    assert_eq!(site.broker.connect(&site.login("ann@example.com", &json!({}))).refused(), 0x86);
    let failed = site.broker.rest.get("/api/v1/users/ann@example.com/failed-logins").text();
    assert!(failed.contains("a built-in user has this name"), "{failed}");

    let with_token = site.login("ann", &json!({}));
    let mut devices = [site.broker.client(&account, Version::V5, "old"), site.broker.connect(&with_token).accepted().0];
    devices.iter_mut().for_each(|device| device.subscribe(&["chat/ann/#"]));
    site.broker.watch().publish("chat/ann/m", "both");
    devices.iter_mut().for_each(|device| drop(device.expect("chat/ann/m", "both")));

    site.broker.rest.change_user("ann@example.com", &json!({"disabled": true}));
    assert_eq!(devices[1].expect_closed(), Some(0x98));
    assert_eq!(site.broker.connect(&with_token).refused(), 0x87);
}

#[test]
fn a_token_resumes_an_ordinary_users_session_and_leaves_those_of_privileged_users_alone() {
    let site = Site::start(BrokerOptions::new().set("limits.trusted_users", ["worker"]));
    let (broker, mut backend) = (&site.broker, site.broker.watch());
    let with_token = |userid: &str| with_client_id(site.login(userid, &json!({})), userid);
    let worker = broker.create("worker", "w1", false, false);
    assert_eq!(broker.connect(&with_token("w1")).refused(), 0x87);
    assert!(broker.rest.get("/api/v1/users/w1/failed-logins").text().contains("belongs to a trusted login"));

    let (admin, mia) = (broker.create("moderator", "a1", false, true), broker.create("old-name", "mia", false, false));
    for (user, userid) in [(&worker, "w1"), (&admin, "a1"), (&mia, "mia")] {
        let topic = format!("chat/{userid}/m");
        broker.leave_session(user, userid, &[&topic]);
        backend.publish(&topic, "queued");
    }
    for (user, userid) in [(&worker, "w1"), (&admin, "a1")] {
        assert_eq!(broker.connect(&with_token(userid)).refused(), 0x87);
        broker.resume_session(user, userid).expect(&format!("chat/{userid}/m"), "queued");
    }
    broker.connect(&site.login("a1", &json!({}))).accepted();

    let mut phone = broker.connect(&with_token("mia")).accepted().0;
    phone.expect("chat/mia/m", "queued");
    broker.rest.delete_user("old-name");
    backend.publish("chat/mia/m", "later");
    phone.expect("chat/mia/m", "later");
}

#[test]
fn an_erasure_keeps_the_ban_of_a_disabled_user() {
    let site = Site::start(BrokerOptions::new());
    site.broker.create("placeholder", "ann", false, false);
    site.broker.rest.change_user("placeholder", &json!({"disabled": true}));
    assert_eq!(site.broker.cli("userids erase ann", 0), "erased ann, which stays banned\n");
    assert_eq!(site.broker.rest.get("/api/v1/users/placeholder").status, 404);
    assert_eq!(site.broker.connect(&site.login("ann", &json!({"iat": unix_secs() + 50}))).refused(), 0x87);
}

#[test]
fn the_commands_warn_of_a_login_name_and_of_an_unknown_userid() {
    let site = Site::start(BrokerOptions::new().set("auth.oidc.userid_claim", "uid"));
    let _phone = site.broker.connect(&site.login("ann", &json!({"uid": "u1"}))).accepted().0;
    site.broker.create("bob", "u2", false, false);
    for (line, warning) in [
        ("userids ban ann", "ann is a login name with the user id u1"),
        ("userids erase bob", "bob is a login name with the user id u2"),
        ("userids logout cy", "no user and no session has the user id cy"),
    ] {
        let said = site.broker.cli(line, 0);
        assert!(said.contains(warning), "{said}");
    }
    assert_eq!(site.broker.cli("userids ban u1", 0), "banned u1\n");
}

#[test]
fn a_logout_refuses_earlier_tokens_and_a_ban_refuses_all() {
    let site = Site::start(BrokerOptions::new().set("auth.oidc.userid_claim", "uid"));
    let (rest, path) = (&site.broker.rest, "/api/v1/userids/ann");
    let issued = |iat: Option<u64>| site.login("auth0|123", &json!({"uid": "ann", "iat": iat}));
    let earlier = issued(Some(unix_secs() - 10));
    let mut phone = site.broker.connect(&earlier).accepted().0;
    assert!(rest.call("POST", &format!("{path}/logout"), None).status < 300);
    assert_eq!(phone.expect_closed(), Some(0x98));
    assert_eq!([&earlier, &issued(None)].map(|login| site.broker.connect(login).refused()), [0x87; 2]);

    let later = issued(Some(unix_secs() + 5));
    let mut phone = site.broker.connect(&later).accepted().0;
    assert!(rest.patch(path, &json!({"disabled": true})).status < 300);
    assert_eq!(phone.expect_closed(), Some(0x98));
    assert_eq!(site.broker.connect(&issued(Some(unix_secs() + 50))).refused(), 0x87);

    assert!(rest.patch(path, &json!({"disabled": false})).status < 300);
    assert_eq!(site.broker.connect(&earlier).refused(), 0x87);
    site.broker.connect(&issued(Some(unix_secs() + 50))).accepted();
}

#[cfg(unix)]
#[test]
fn a_reload_keeps_the_connections_and_says_that_the_section_needs_a_restart() {
    let site = Site::start(BrokerOptions::new().set("limits.trusted_users", ["worker"]));
    let mut phone = site.broker.connect(&site.login("ann", &json!({}))).accepted().0;
    let edits = [("\"worker\"", "\"ann\""), ("audience = \"chat\"", "audience = \"shop\"")];
    site.broker.reload(&edits, "configuration reloaded");
    assert!(site.broker.log().lines().any(|line| line.contains("restart") && line.contains("auth.oidc.audience")));
    assert!(phone.ping());
    site.broker.connect(&site.login("ann", &json!({}))).accepted();
}

#[test]
fn a_node_with_a_wrong_clock_accepts_exactly_the_valid_tokens() {
    let (key, host) = (Key::new("ES256", "first"), Host::build());
    let provider = Provider::start(&[key.jwk()]);
    let options = trusting(&provider.issuer(), BrokerOptions::new());
    let cluster = Cluster::start_lean(3, |node| if node == 3 { host.run(options.clone()) } else { options.clone() });
    cluster.wait_session_voters(&[1, 2, 3]);
    let with = |times| login("ann", &key.sign(&changed(claims(&provider.issuer(), "ann"), &times)));
    for offset_secs in [-86_400, 86_400] {
        host.set_clock_offset(offset_secs);
        eventually("the node has measured its skew", || {
            let skew = cluster[3].rest.metric("ciqadamq_clock_skew_seconds", &[]);
            ((skew - f64::from(offset_secs)).abs() < 60.0).then_some(())
        });
        let expired = with(json!({"iat": unix_secs() - 90_000, "exp": unix_secs() - 3600}));
        assert_eq!(cluster[3].connect(&expired).refused(), 0x87);
        let expiry = unix_secs() + 5;
        let (mut client, _) = cluster[3].connect_when_available(&with(json!({"exp": expiry})));
        assert_eq!(client.expect_closed(), Some(0x87));
        assert!(unix_secs() + 1 >= expiry, "closed before the expiry");
    }
}
