//! A store that is started again and again.

use std::path::Path;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_session_store::{Store, StoreConfig};

use crate::support::{LATER, all, config, files, open, record, to};

fn log_files(path: &Path) -> usize {
    files(&path.join("log")).len()
}

#[test]
fn many_starts_with_a_few_messages_each_leave_few_segments() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { checkpoint_bytes: 4 * (64 << 10), ..config(dir.path()) };
    let mut most = 0;
    for _ in 0..20 {
        let store = Store::open(config.clone()).unwrap();
        let no = store.find("c").unwrap_or_else(|| store.begin(record("c")));
        for _ in 0..3 {
            store.publish(b"x", LATER, &[to(no, 1)], None).unwrap().1.wait().unwrap();
        }
        drop(store);
        most = most.max(log_files(dir.path()));
    }
    // Four segments trigger a checkpoint, two more may start during it, and two are kept as spares.
    assert!(most <= 8, "{most} files");
    assert_eq!(all(&open(dir.path())).sessions["c"].queue.len(), 60);
}

/// The last heartbeat precedes the crash. Counting from it would end the session and its Will delay too early.
#[test]
fn an_online_session_counts_as_offline_from_the_first_missed_heartbeat() {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.begin(record("phone"));
    store.flush().unwrap();
    thread::sleep(Duration::from_millis(50));
    let crash = now();
    drop(store);
    let store = open(dir.path());
    let record = store.record(store.find("phone").unwrap()).unwrap();
    let since = record.disconnected_at.unwrap();
    assert!((crash..=now()).contains(&since), "{} ms before the crash", crash - since);
}
