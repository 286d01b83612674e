//! What the nodes remember: disconnect reasons, failed logins and the last hour's statistics.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Version, eventually};
use serde_json::{Value, json};

#[track_caller]
fn wait_disconnect(node: &Broker, client_id: &str, code: &str) -> Value {
    eventually(&format!("{client_id} has disconnected with {code}"), || {
        let diagnosis = node.rest.get(&format!("/api/v1/sessions/{client_id}")).json();
        (diagnosis["last_disconnect"]["code"] == code).then_some(diagnosis)
    })
}

#[test]
fn any_node_reports_the_records_of_all() {
    let cluster =
        Cluster::start_lean(2, |_| BrokerOptions::new().set("acl.publish_topics", ["state/{userid}/{clientid}"]));
    cluster.wait_session_voters(&[1, 2]);
    disconnect_reasons(&cluster);
    failed_logins(&cluster);
    statistics(&cluster);
}

#[test]
fn a_persons_clients_and_refused_logins_are_shown_without_a_password_until_the_erasure() {
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::new());
    cluster.wait_session_voters(&[1, 2]);
    let (ann, bob) = (cluster[1].user("ann"), cluster[1].user("bob"));
    let _laptop = cluster[1].connect_when_available(&ann.connect(Version::V5, "laptop")).0;
    cluster[2].connect_when_available(&ann.connect(Version::V5, "phone")).0.disconnect();
    wait_disconnect(&cluster[1], "phone", "client_disconnect");
    for node in cluster.nodes() {
        node.connect(&ann.connect(Version::V5, "tablet").login(&ann.username, "outdated-secret")).refused();
    }
    cluster[2].connect(&ann.connect(Version::V5, "phone").login("swapped-secret", &ann.username)).refused();
    cluster[2].connect(&bob.connect(Version::V5, "of-bob").login(&bob.username, "outdated-secret")).refused();

    let shown = cluster[1].cli("userids show ann", 0);
    for row in [
        &["laptop", "ann-token", "online"][..],
        &["phone", "ann-token", "offline", "client_disconnect"],
        &["tablet", "ann-token", " 2 ", "(0x8"],
        &["phone", " 1 ", "a user name that is not this person's"],
    ] {
        assert!(shown.lines().any(|line| row.iter().all(|part| line.contains(part))), "{row:?}: {shown}");
    }
    let as_json = cluster[2].cli("userids show ann --json", 0);
    assert!(as_json.contains("tablet") && as_json.contains("logged_out_at"), "{as_json}");
    assert!(!["secret", "bob"].iter().any(|text| shown.contains(text) || as_json.contains(text)), "{shown}{as_json}");

    cluster[1].cli("userids erase ann", 0);
    for node in cluster.nodes() {
        let nothing = json!({"clients": [], "refused_logins": [], "unreachable_nodes": []});
        assert_eq!(node.rest.get("/api/v1/userids/ann/logins").json(), nothing);
        assert_eq!(node.rest.get("/api/v1/sessions/phone").status, 404);
    }
    assert!(cluster[1].cli("userids show bob", 0).contains("of-bob"));
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_reports_a_persons_refused_logins_and_lets_the_erasure_pass() {
    let mut cluster = Cluster::prepare_lean(2, |_| BrokerOptions::new());
    cluster[2].binary = Some(Release::V2_8.binary());
    cluster.launch();
    cluster.wait_session_voters(&[1, 2]);
    let ann = cluster[1].user("ann");
    let _laptop = cluster[2].connect_when_available(&ann.connect(Version::V5, "laptop")).0;
    cluster[2].connect(&ann.connect(Version::V5, "tablet").login(&ann.username, "outdated")).refused();

    let shown = cluster[1].cli("userids show ann", 0);
    assert!(["laptop", "tablet", "node 2 did not report all"].iter().all(|part| shown.contains(part)), "{shown}");
    let through_old = cluster[1].cli(&format!("userids show ann --api http://{}", cluster[2].rest.addr), 0);
    assert!(through_old.contains("LAST LOGOUT") && through_old.contains("not available"), "{through_old}");

    cluster[1].cli("userids erase ann", 0);
    assert!(cluster[1].cli("userids show ann", 0).contains("no recent clients\n\nno refused logins"));
}

fn disconnect_reasons(cluster: &Cluster) {
    let user = cluster[1].user("ua");
    let connect = |client_id| cluster[2].connect_when_available(&user.connect(Version::V5, client_id)).0;
    connect("polite").disconnect();
    wait_disconnect(&cluster[1], "polite", "client_disconnect");
    let _both = [connect("twice"), connect("twice")];
    wait_disconnect(&cluster[1], "twice", "taken_over");
    assert_eq!(cluster[1].rest.delete("/api/v1/sessions/twice?keep_session=true").status, 204);
    wait_disconnect(&cluster[1], "twice", "kicked");

    connect("denied").publish(&Publish::new("state/ub/denied", "", 1));
    let diagnosis = wait_disconnect(&cluster[1], "denied", "publish_refused");
    let permitted = json!({"syntax": "mqtt", "publish": ["state/ua/denied"], "subscribe": ["+/ua/#", "fanout/#"]});
    assert_eq!(diagnosis["permitted"], permitted);
    let question = json!({"username": user.username, "action": "publish", "topic": "other"});
    let verdict = cluster[1].rest.post("/api/v1/acl/check", &question).json();
    assert_eq!(verdict["permitted"]["publish"], json!(["state/ua/{clientid}"]));
}

fn failed_logins(cluster: &Cluster) {
    let user = cluster[1].user("ub");
    for (node, client_id) in [(1, "phone"), (2, "phone"), (2, "tablet")] {
        cluster[node].connect(&user.connect(Version::V5, client_id).login(&user.username, "outdated")).refused();
    }
    let found = cluster[1].rest.get("/api/v1/users/ub-token/failed-logins").json();
    let logins = found["failed_logins"].as_array().unwrap().iter();
    let mut counts: Vec<_> = logins.map(|login| format!("{} {}", login["clientid"], login["count"])).collect();
    counts.sort();
    assert_eq!(counts, [r#""phone" 2"#, r#""tablet" 1"#]);
    assert!(!found.to_string().contains("outdated"), "{found}");
    assert_eq!(cluster[1].rest.get("/api/v1/users/ua-token/failed-logins").json()["failed_logins"], json!([]));
}

fn statistics(cluster: &Cluster) {
    let _connected = cluster[2].client(&cluster[2].user("uc"), Version::V5, "counted");
    let history = |since: i64| cluster[1].rest.get(&format!("/api/v1/stats/history?since={since}")).json();
    let samples = eventually("node 2 has sampled the connection", || {
        let samples = history(0)["nodes"][1]["samples"].as_array()?.clone();
        (samples.len() > 1 && samples.last()?["connections"] == 1).then_some(samples)
    });
    let newer = history(samples[0]["at"].as_i64().unwrap());
    assert_eq!(newer["nodes"][1]["samples"][0]["at"], samples[1]["at"]);
    assert!(samples[0]["disk_free_bytes"].as_u64() > Some(0), "{samples:?}");
    assert_eq!(samples[0]["memory_bytes"].as_u64() > Some(1 << 20), cfg!(target_os = "linux"));
}
