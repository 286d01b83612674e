//! Shelves across restarts, at their limit, and after expiry.

use super::*;
use crate::StoreConfig;

const LONG: Duration = Duration::from_secs(3600);

fn open(path: &std::path::Path) -> Shelves {
    Shelves::new(Arc::new(Store::open(StoreConfig { path: path.into(), ..StoreConfig::default() }).unwrap()), LONG)
}

async fn file(shelves: &Shelves, to: NodeId, boot: u64, number: u64) -> Filed {
    let bytes = number.to_be_bytes();
    shelves.file(Letter { to, boot, number, expires_at: None, bytes: &bytes }).await.unwrap()
}

fn numbers(left: &LeftOver) -> (u64, Vec<u64>) {
    (left.boot, left.messages.iter().map(|(number, _)| *number).collect())
}

#[tokio::test]
async fn filed_messages_survive_a_restart_in_order_until_they_arrive() {
    let dir = tempfile::tempdir().unwrap();
    let shelves = open(dir.path());
    let big = 1 << 40;
    for number in [2, 1, big] {
        file(&shelves, 2, 7, number).await;
    }
    let other = file(&shelves, 3, 7, 4).await;
    assert!(shelves.left_over(2, 7).is_empty(), "only earlier processes leave messages over");
    drop(shelves);

    let shelves = open(dir.path());
    file(&shelves, 2, 8, 1).await;
    let left = shelves.left_over(2, 8);
    assert_eq!(left.iter().map(numbers).collect::<Vec<_>>(), [(7, vec![1, 2, big])]);
    let filed: Vec<Filed> = left[0].messages.iter().map(|(_, filed)| *filed).collect();
    assert_eq!(shelves.read(filed[2]).unwrap(), big.to_be_bytes());
    shelves.arrived(&filed[..2]);
    assert_eq!(numbers(&shelves.left_over(2, 8)[0]), (7, vec![big]));
    shelves.arrived(&filed[2..]);
    assert!(shelves.left_over(2, 8).is_empty() && shelves.read(filed[0]).is_none());
    assert_eq!(shelves.shelves(3), [other.shelf]);
    // One of each node is left.
    assert_eq!(shelves.store.sessions().len(), 2);
}

#[tokio::test]
async fn a_full_row_drops_its_oldest_shelf() {
    let dir = tempfile::tempdir().unwrap();
    let shelves = open(dir.path());
    let first = file(&shelves, 2, 1, 1).await;
    // Each process begins a shelf of its own.
    for boot in 2..=SHELVES_MAX as u64 + 1 {
        file(&shelves, 2, boot, 1).await;
    }
    assert_eq!(shelves.shelves(2).len(), SHELVES_MAX);
    assert!(shelves.read(first).is_none() && !shelves.shelves(2).contains(&first.shelf));
}

#[test]
fn subscriptions_survive_a_restart_until_they_are_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let shelves = open(dir.path());
    let one = |name: &str| vec![(name.to_owned(), vec![7])];
    shelves.remember(2, one("first"));
    shelves.remember(2, one("phone"));
    shelves.remember(3, one("tablet"));
    shelves.forget(3);
    drop(shelves);
    let shelves = open(dir.path());
    assert_eq!(shelves.remembered(), [(2, one("phone"))]);
    shelves.forget(2);
    assert!(shelves.remembered().is_empty() && shelves.store.sessions().is_empty());
}

#[tokio::test]
async fn an_expired_message_and_its_empty_shelf_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let shelves = open(dir.path());
    let letter = Letter { to: 2, boot: 1, number: 1, expires_at: Some(now() + 600_000), bytes: b"x" };
    let filed = shelves.file(letter).await.unwrap();
    assert_eq!(shelves.read(filed).unwrap(), b"x");
    shelves.store.sweep(now() + 700_000);
    assert!(shelves.read(filed).is_none() && shelves.shelves(2).is_empty());
}
