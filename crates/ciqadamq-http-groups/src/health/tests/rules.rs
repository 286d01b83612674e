//! The rules that the model's messages do not reach.

use std::time::Duration;

use ciqadamq_broker::Verdict;
use ciqadamq_core::{FailureReason, WorkFailure};
use tokio::time::Instant;

use super::status;
use crate::health::{Admission, Config, Health, History, Item, Request};
use crate::response::{RequestError, Valid};

const CONFIG: Config =
    Config { has_batches: true, requests_max: 1, event_requests_max: None, timeout: Duration::from_secs(15) };

fn item(number: u64) -> Item<u64> {
    Item {
        message: number,
        id: number.into(),
        number,
        origin: number,
        is_retry: false,
        failure: None,
        bytes: 0,
        history: History::default(),
    }
}

fn start(health: &mut Health<u64>, admit: impl FnMut(&u64) -> Admission) -> (Vec<u64>, Request<u64>) {
    let request = health.start(Instant::now(), admit).unwrap();
    (request.items.iter().map(|item| item.message).collect(), request)
}

fn succeed(health: &mut Health<u64>, request: Request<u64>, done: impl IntoIterator<Item = u64>) {
    let valid = Valid { status: 200, done: Some(done.into_iter().map(u128::from).collect()) };
    let now = request.began;
    health.finish(request, Ok(valid), now);
}

/// A queue whose next list takes eight of the messages from 8 on.
fn warm() -> Health<u64> {
    let mut health = Health::new(CONFIG);
    (1..100).for_each(|number| health.hold(item(number)));
    for length in [0, 1, 2, 4] {
        let (numbers, request) = start(&mut health, |_| Admission::Admitted);
        assert_eq!(numbers.len(), length);
        succeed(&mut health, request, numbers);
    }
    health.take_effects();
    health
}

#[test]
fn a_list_ends_where_it_is_full_and_only_its_listed_items_are_done() {
    let mut health = warm();
    let (numbers, request) = start(&mut health, |number| match number {
        9 => Admission::Expired,
        11 => Admission::Full,
        _ => Admission::Admitted,
    });
    assert_eq!(numbers, [8, 10]);
    succeed(&mut health, request, [10, 11]);
    let failed = Verdict::Failed(FailureReason::HttpStatus(200));
    assert_eq!(health.take_effects().verdicts, [(9, Verdict::Returned), (8, failed), (10, Verdict::Done)]);
    assert_eq!(start(&mut health, |_| Admission::Admitted).0[0], 11);
}

#[test]
fn a_list_that_is_too_large_for_the_proxy_is_halved() {
    let mut health = warm();
    let (_, request) = start(&mut health, |_| Admission::Admitted);
    health.finish(request, Err(status(413)), Instant::now());
    let (_, probe) = start(&mut health, |_| Admission::Admitted);
    succeed(&mut health, probe, []);
    assert_eq!(start(&mut health, |_| Admission::Admitted).0.len(), 4);
    assert!(health.take_effects().verdicts.is_empty());
}

#[test]
fn without_batches_a_refusal_of_the_content_shows_that_the_backend_is_back() {
    let mut health = Health::new(Config { has_batches: false, requests_max: 4, ..CONFIG });
    (0..10).for_each(|number| health.hold(item(number)));
    let mut now = Instant::now();
    for error in [RequestError::NoConnection(String::new()), status(422)] {
        now += Duration::from_secs(2);
        let request = health.start(now, |_| Admission::Admitted).unwrap();
        health.finish(request, Err(error), now);
    }
    assert_eq!(std::iter::from_fn(|| health.start(now, |_| Admission::Admitted)).count(), 4);
}

#[test]
pub fn expired_messages_and_retries_beyond_half_of_the_bytes_leave_the_window() {
    let mut health = Health::new(CONFIG);
    let failure = Some(WorkFailure { reason: FailureReason::NoResponse, count: 5, first_at: 0, last_at: 0 });
    (0..12).for_each(|number| health.hold(Item { is_retry: true, failure, bytes: 1 << 20, ..item(number) }));
    (12..15).for_each(|number| health.hold(item(number)));
    health.tidy(|number| [0, 13].contains(number));
    assert_eq!(health.take_effects().verdicts, [13, 0, 10, 11].map(|number| (number, Verdict::Returned)));
}
