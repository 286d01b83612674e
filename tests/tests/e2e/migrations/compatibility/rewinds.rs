//! Opens the marks of lost entries that releases have stored since 2.8.0. `examples/fixtures/rewinds.rs` writes them.

use std::fs;

use ciqadamq_tests::fixtures::{REWOUND, Release, UNSYNCED, current_epoch, notes, options};
use ciqadamq_tests::{Broker, eventually};

#[test]
fn mark_of_unsynced_entries_renews_the_epochs() {
    check("unsynced", UNSYNCED);
}

#[test]
fn mark_of_a_rewind_renews_the_epochs() {
    check("rewound", REWOUND);
}

fn check(archive: &str, mark: &str) {
    for release in Release::V2_8.and_later() {
        let marked = Broker::start_with_files(options(), |dir| release.unpack(archive, dir));
        let stored = notes(marked.dir())["epoch"].as_str().unwrap().to_owned();
        eventually("the session has a new epoch", || (current_epoch(&marked, "phone") != stored).then_some(()));

        // This shows that the mark is the cause of the new epoch.
        let unmarked = Broker::start_with_files(options(), |dir| {
            release.unpack(archive, dir);
            fs::remove_file(dir.join(mark)).unwrap();
        });
        assert_eq!(current_epoch(&unmarked, "phone"), stored);
    }
}
