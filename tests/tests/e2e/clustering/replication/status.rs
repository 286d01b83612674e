//! The session log in the API, `cluster status` and the metrics.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Cluster, Role, Version, eventually};

fn metric(cluster: &Cluster, node: u8, name: &str, labels: &[&str]) -> u64 {
    cluster[node].rest.metric(&format!("ciqadamq_sessions_raft_{name}"), labels) as u64
}

#[test]
fn lag_and_size_are_reported() {
    const ENTRIES: u64 = 20;
    const BYTES: u64 = ENTRIES * 1000;
    let mut cluster = Cluster::start_default();
    cluster.wait_session_voters(&[1, 2, 3]);
    let root = cluster[1].superuser("root");
    let [leader, down, follower] = cluster.by_role(Role::Leader);
    cluster.kill(down);
    let (mut publisher, _) = cluster[leader].connect_when_available(&root.connect(Version::V5, ""));
    for n in 0..ENTRIES {
        publisher.publish_burst([Publish::new(format!("state/{n}"), [1; 1000], 1).retained()]);
    }
    for (node, role) in [(leader, "leader"), (follower, "follower")] {
        assert_eq!(metric(&cluster, node, "role", &[role]), 1);
        for (name, field, least) in [
            ("term", "term", 1),
            ("applied_index", "applied_index", ENTRIES),
            ("last_log_index", "last_log_index", ENTRIES),
            ("log_bytes", "bytes", BYTES),
        ] {
            eventually(&format!("{name} of the {role} is at least {least}"), || {
                let shown = cluster.rafts(node)["sessions"][field].as_u64()?;
                (shown.min(metric(&cluster, node, name, &[])) >= least).then_some(())
            });
        }
    }
    let lag = |cluster: &Cluster| metric(cluster, leader, "peer_lag", &[&down.to_string()]);
    eventually("the lag is reported", || (lag(&cluster) >= ENTRIES).then_some(()));

    let status = cluster.order(leader, &["cluster", "status"]);
    let section = status.split("\n\n").find(|section| section.starts_with("sessions: ")).expect(&status);
    for text in [&format!("node {leader} leads"), "voters 1, 2, 3", "entries behind"] {
        assert!(section.contains(text), "`{text}` is missing from\n{section}");
    }
    assert!(["bytes", "kB", "KB", "MB", "iB"].iter().any(|unit| section.contains(unit)), "no size in\n{section}");

    cluster[down].start_again();
    eventually("the node catches up", || (lag(&cluster) == 0).then_some(()));
}
