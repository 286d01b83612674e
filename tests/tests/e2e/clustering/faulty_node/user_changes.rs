//! A node that is slow, partitioned or rejoining reports "unavailable", and refuses nothing for its outdated data.

use std::time::Duration;

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Account, Traffic, Version, eventually_within};
use serde_json::json;

use super::site::{PATIENCE, Site, create_superuser};

const BAD_CREDENTIALS: u8 = 0x86;

#[test]
fn slow_node_does_not_tell_a_new_user_that_its_password_is_wrong() {
    let (mut site, [a, b, _]) = Site::start(Traffic::options());
    for through in [b, a] {
        site.host(b).set_sync_delay(Duration::from_millis(800));
        let login = create_superuser(&site.cluster[through]).connect(Version::V5, &format!("new{through}"));
        let answer = site.cluster[b].connect(&login);
        assert!(!matches!(answer, Answer::Refused(BAD_CREDENTIALS)), "created through node {through}");
        assert!(site.host(b).delayed_syncs() > 0);
        site.host(b).set_sync_delay(Duration::ZERO);
        site.cluster[b].connect_when_available(&login).0.disconnect();
        site.assert_recovered();
    }
}

#[test]
fn a_node_whose_disk_hangs_costs_a_kept_session_no_message() {
    let (site, [a, b, c]) = Site::start(Traffic::options());
    let leader = site.cluster.rafts(a)["users"]["leader"].as_u64().unwrap() as u8;
    let slow = if leader == b { c } else { b };
    let (ann, root) = (site.cluster[a].user("ann"), create_superuser(&site.cluster[a]));
    let phone = |user: &Account| user.connect(Version::V5, "phone").persistent(600);
    let mut old = site.cluster[slow].connect_when_available(&phone(&ann)).0;
    old.subscribe(&["chat/ann/#"]);
    let mut backend = site.cluster[a].connect_when_available(&root.connect(Version::V5, "backend")).0;
    backend.publish_ok("chat/ann/m", "unacknowledged", 1);

    site.host(slow).set_sync_delay(Duration::MAX);
    let rest = &site.cluster[a].rest;
    rest.change_user(&ann.username, &json!({"password": "new password", "keep_sessions": true}));
    eventually_within(PATIENCE, "the old connection is gone", || {
        rest.session("phone").is_none_or(|session| session["online"] == false).then_some(())
    });
    site.host(slow).set_sync_delay(Duration::ZERO);
    let new = Account { password: "new password".into(), ..ann };
    let (mut client, connack) = site.cluster[a].connect_when_available(&phone(&new));
    assert!(connack.session_present);
    client.expect("chat/ann/m", "unacknowledged");
}

#[test]
fn partitioned_node_refuses_no_password_that_it_cannot_check() {
    let (mut site, _) = Site::start(Traffic::options());
    // A change is acknowledged soonest after the partition if the others keep their leader.
    let leader = site.cluster.rafts(1)["users"]["leader"].as_u64().unwrap() as u8;
    let [near, far] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let changed = Account { password: "new password".into(), ..site.cluster[leader].user("changed") };
    let enabled = site.cluster[leader].user("enabled");
    site.cluster[leader].rest.change_user(&enabled.username, &json!({"disabled": true}));
    let created = Account { username: "created".into(), userid: "created".into(), password: "password".into() };

    let partition = site.cluster.partition(far, &[leader, near]);
    let rest = &site.cluster[leader].rest;
    let changes: [(&Account, &(dyn Fn() + Sync)); 3] = [
        (&changed, &|| rest.change_user(&changed.username, &json!({"password": changed.password}))),
        (&enabled, &|| rest.change_user(&enabled.username, &json!({"disabled": false}))),
        (&created, &|| {
            let body = json!({"username": "created", "userid": "created", "password": "password"});
            assert_eq!(rest.post("/api/v1/users", &body).status, 201);
        }),
    ];
    std::thread::scope(|scope| {
        for (account, change) in changes {
            let node = &site.cluster[far];
            scope.spawn(move || {
                change();
                node.connect(&account.connect(Version::V5, &account.userid)).unavailable();
            });
        }
    });
    drop(partition);
    site.assert_recovered();
    for account in [&changed, &enabled, &created] {
        site.cluster[far].connect_when_available(&account.connect(Version::V5, "")).0.disconnect();
        let wrong = Account { password: "wrong".into(), ..account.clone() };
        assert_eq!(site.cluster[far].connect(&wrong.connect(Version::V5, "")).refused(), BAD_CREDENTIALS);
    }
}

#[test]
fn node_that_lacks_the_sessions_does_not_claim_an_old_cluster_version() {
    let (mut site, [a, b, c]) = Site::start(Traffic::options());
    let path = format!("/api/v1/users/{}", site.cluster[a].user("ann").username);
    // A new session store joins only through a leader, which A alone cannot be.
    site.cluster.kill(b);
    site.cluster.destroy(c, "data/sessions");
    site.cluster[c].spawn();
    site.cluster[c].rest.wait_listening();
    eventually_within(PATIENCE, "C has the users", || (site.cluster[c].rest.get(&path).status == 200).then_some(()));
    let change = json!({"password": "new password", "keep_sessions": true});
    let response = site.cluster[c].rest.patch(&path, &change);
    assert_eq!(response.status, 503, "{}", response.text());

    site.cluster[b].spawn();
    site.assert_recovered();
    assert_eq!(site.cluster[c].rest.patch(&path, &change).status, 200);
}
