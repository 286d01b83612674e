//! A failed write is atomic, reads continue, and the store recovers once the disk works again.
//!
//! The failure comes from the system: a limit on the size of files, with its signal ignored.
#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::process::Command as Process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{ExecuteError, UserDirectory, UserPatch};
use ciqadamq_user_store::UserStore;
use tokio::task::JoinSet;

use crate::support::{CHILD_DIRECTORY, Gate, Recorder, child, create, delete, list, open, person, settle, update};

#[test]
fn a_failed_write_changes_nothing_and_reads_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users");
    let limit = ["sh", "-c", "trap '' XFSZ; ulimit -S -f 2048; exec \"$0\" \"$@\""];
    let output = child(&limit, "disk_full::process_that_meets_the_limit", &path).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    let acknowledged: usize =
        text.lines().find_map(|line| line.strip_prefix("acknowledged ")).expect("the process says it").parse().unwrap();

    let store = open(&path);
    let users = list(&*store, None, 1000);
    let more = users.len() - acknowledged;
    // The write that hit the limit was either a whole batch or the single change before one.
    assert!([0, 1, BATCH].contains(&more), "half a batch: {more} of {BATCH}");
    assert_eq!(store.status().read_only, None);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(store.execute(create("afterwards", "good"))).unwrap();
}

const BATCH: usize = 50;

#[tokio::test]
#[ignore = "the process of `a_failed_write_changes_nothing_and_reads_go_on`"]
async fn process_that_meets_the_limit() {
    let Some(path) = std::env::var_os(CHILD_DIRECTORY).map(PathBuf::from) else { return };
    let store = open(&path);
    let recorder = Recorder::on(&store);
    let (at_gate, go) = Gate::on(&store);
    let (mut gates, mut others) = (0, 0);
    for round in 0.. {
        assert!(round < 10_000, "the limit does not work");
        // A whole batch collects while the gate blocks the writer. It must succeed or fail as a whole.
        let first = tokio::spawn(send(store.clone(), format!("gate{round}"), "gate"));
        settle().await;
        while at_gate.try_recv().is_err() && !first.is_finished() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if first.is_finished() {
            let failed = first.await.unwrap();
            assert!(matches!(failed, Err(ExecuteError::Unavailable(_))), "{failed:?}");
            break;
        }
        let mut batch = JoinSet::new();
        for at in 0..BATCH {
            batch.spawn(send(store.clone(), format!("n{round}-{at}"), "last"));
        }
        settle().await;
        go.send(()).unwrap();
        first.await.unwrap().unwrap();
        gates += 1;
        let results = batch.join_all().await;
        if results.iter().all(Result::is_err) {
            assert!(matches!(results[0], Err(ExecuteError::Unavailable(_))), "{:?}", results[0]);
            break;
        }
        assert!(results.iter().all(Result::is_ok), "a batch in part");
        others += BATCH;
    }

    let (before, acknowledged) = (store.revision(), gates + others);
    for _ in 0..2 {
        assert_eq!(list(&*store, None, 50).len(), acknowledged);
        assert_eq!(list(&*store, Some("last"), 50).len(), others);
        assert_eq!(store.snapshot().unwrap().count(), acknowledged);
        let status = store.status();
        assert_eq!((status.users, status.revision), (acknowledged as u64, before));
        assert!(status.read_only.is_some());
        for command in [create("more", "x"), delete("gate0"), update("gate0", to("x"))] {
            assert!(matches!(store.execute(command).await, Err(ExecuteError::Unavailable(_))));
        }
        // Long enough for an attempt to open the database again, which fails as well.
        tokio::time::sleep(Duration::from_millis(1100)).await;
    }
    assert!(recorder.0.lock().iter().all(|change| change.revision <= before), "told of a change that was not made");

    let own = std::process::id().to_string();
    let lifted = Process::new("prlimit").args(["--pid", &own, "--fsize=unlimited"]).status();
    assert!(lifted.is_ok_and(|status| status.success()), "this test needs prlimit");
    // The store accepts changes again, without a restart.
    let deadline = Instant::now() + Duration::from_secs(20);
    while let Err(error) = store.execute(create("gone-on", "good")).await {
        assert!(Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    gates += 1;
    assert_eq!(store.status().read_only, None);
    let users = store.status().users as usize;
    assert!([0, 1, BATCH].contains(&(users - gates - others)), "half a batch");
    assert_eq!(recorder.0.lock().len(), users, "an observer missed a change");
    store.close();
    // End the line that the test harness has started.
    println!("\nacknowledged {}", gates + others);
}

fn to(userid: &str) -> UserPatch {
    UserPatch { userid: Some(person(userid)), ..UserPatch::default() }
}

async fn send(store: Arc<UserStore>, name: String, userid: &'static str) -> Result<(), ExecuteError> {
    store.execute(create(&name, userid)).await.map(|_| ())
}
