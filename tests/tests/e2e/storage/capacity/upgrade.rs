//! A full store of the last release loses nothing when its site gets the new limits.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, Cgroup, eventually};

use super::kinds::Kind;
use super::site::{MIB, Site, preset};

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN, and the right to create a cgroup"]
fn binary_of_2_8_in_a_cgroup_leaves_full_stores_that_lose_nothing() {
    for (mebibytes, kind) in [256, 1024].into_iter().flat_map(|mebibytes| Kind::ALL.map(|kind| (mebibytes, kind))) {
        let cgroup = Cgroup::with_memory(mebibytes * MIB);
        // After a grace period, the presence event of the last publisher would add to the counted messages.
        let options = preset(mebibytes, kind.disk()).set("presence.grace_secs", 0);
        let mut broker = Broker::start(kind.options(options).cgroup(&cgroup));
        broker.sigterm();
        std::fs::remove_dir_all(broker.dir().join("data")).unwrap();
        broker.binary = Some(Release::V2_8.binary());
        broker.start_again();
        let site = Site::of(&broker);
        // These sessions are more than the new limits would admit.
        let users = if let Kind::Sessions = kind { mebibytes * 30 } else { mebibytes * 8 };
        kind.fill(&site, users as usize);
        let content = || (site.sessions(), ["messages", "bytes"].map(|field| site.status()[field].take()));
        let (before, limit) = (content(), site.status()["bytes_max"].take());

        broker.binary = None;
        broker.restart();
        eventually("the new limits are in force, or wait", || {
            let problems = broker.rest.get("/api/v1/problems").text();
            let waits = problems.contains("A lower limit waits");
            (waits || site.status()["bytes_max"] != limit).then(|| println!("{kind:?}, {mebibytes} MiB: waits {waits}"))
        });
        broker.restart();
        assert_eq!(content(), before, "{kind:?} with {mebibytes} MiB");
        site.report("the upgrade", &broker, 0);
        assert_eq!(cgroup.kills(), 0);
    }
}
