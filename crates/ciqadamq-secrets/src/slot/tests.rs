//! Tests with a fake source that is ten times as fast as a vault. They assert only minimum times, which also hold on a
//! busy machine.

use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use ciqadamq_core::SecretName;
use prometheus::Registry;

use super::*;
use crate::source::Pace;
use crate::value::BadValue;

const AT_LEAST: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_secs(3);
const OVERLAP: Duration = Duration::from_secs(1);

/// Returns a set response after a set delay, and counts the reads.
struct Fake {
    says: Mutex<Result<Found, ReadError>>,
    takes: Mutex<Duration>,
    asked: AtomicUsize,
    at_once: AtomicUsize,
    most_at_once: AtomicUsize,
}

#[async_trait]
impl Source for Fake {
    async fn read(&self, _: &SecretId) -> Result<Found, ReadError> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let at_once = self.at_once.fetch_add(1, Ordering::SeqCst) + 1;
        self.most_at_once.fetch_max(at_once, Ordering::SeqCst);
        // The response reflects the state at the start of the read.
        let answer = self.says.lock().clone();
        let takes = *self.takes.lock();
        tokio::time::sleep(takes).await;
        self.at_once.fetch_sub(1, Ordering::SeqCst);
        answer
    }
    fn describe(&self, _: &SecretId) -> String {
        "fake".into()
    }
    fn kind(&self) -> &'static str {
        "fake"
    }
    fn pace(&self) -> Pace {
        Pace { at_least: AT_LEAST, poll: POLL }
    }
}

struct Rig {
    fake: Arc<Fake>,
    slot: Arc<Slot>,
    trouble: Arc<Mutex<Option<String>>>,
    started: Instant,
}

fn value(text: &str) -> Result<Found, ReadError> {
    Ok(Found::Value { secret: Secret::new(text), version: None })
}

impl Rig {
    fn new(first: First) -> Self {
        let fake = Arc::new(Fake {
            says: Mutex::new(value("one")),
            takes: Mutex::new(Duration::from_millis(10)),
            asked: AtomicUsize::new(0),
            at_once: AtomicUsize::new(0),
            most_at_once: AtomicUsize::new(0),
        });
        let trouble: Arc<Mutex<Option<String>>> = Arc::default();
        let told = trouble.clone();
        let metrics = Metrics::register(&Registry::new()).unwrap();
        let tell: Trouble = Arc::new(move |_, text| *told.lock() = text);
        let slot = Arc::new(Slot::new(
            SecretName::ApiToken.into(),
            fake.clone(),
            OVERLAP,
            first,
            metrics,
            tell,
            Arc::default(),
        ));
        tokio::spawn(slot.clone().run());
        Self { fake, slot, trouble, started: Instant::now() }
    }

    fn one() -> Self {
        Self::new(First::Source(Secret::new("one")))
    }

    fn says(&self, what: Result<Found, ReadError>) {
        *self.fake.says.lock() = what;
    }

    fn holds(&self, text: &str) -> bool {
        self.slot.current().is_some_and(|secret| secret.expose() == text.as_bytes())
    }

    /// Presents a token as the API does.
    async fn presents(&self, text: &'static str) -> (bool, LookedAgain) {
        let slot = self.slot.clone();
        let known = move || slot.current().is_some_and(|secret| secret.expose() == text.as_bytes());
        let looked = self.slot.look_again(&known).await;
        (self.holds(text), looked)
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let end = Instant::now() + Duration::from_secs(20);
        while !holds() {
            assert!(Instant::now() < end, "still not: {what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn asked(&self) -> usize {
        self.fake.asked.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_value_is_found_by_the_first_read() {
    let rig = Rig::one();
    rig.says(value("two"));
    assert_eq!(rig.presents("two").await, (true, LookedAgain::Asked));
    assert_eq!(rig.asked(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_during_a_read_is_found_by_the_next_one() {
    let rig = Rig::one();
    *rig.fake.takes.lock() = Duration::from_millis(200);
    let slot = rig.slot.clone();
    let wrong = tokio::spawn(async move { slot.look_again(&|| false).await });
    // Wait for the read to start. It will return the old value.
    while rig.asked() == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    rig.says(value("two"));
    assert_eq!(rig.presents("two").await, (true, LookedAgain::Asked));
    assert_eq!((wrong.await.unwrap(), rig.asked()), (LookedAgain::Asked, 2));
    assert!(rig.started.elapsed() >= AT_LEAST, "the second one had to wait for its turn");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_caused_by_wrong_tokens_are_rate_limited() {
    let rig = Rig::one();
    let mut tasks = Vec::new();
    for _ in 0..4 {
        for _ in 0..60 {
            let slot = rig.slot.clone();
            tasks.push(tokio::spawn(async move { slot.look_again(&|| false).await }));
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    for task in tasks {
        assert_eq!(task.await.unwrap(), LookedAgain::Asked);
    }
    let (asked, spent) = (rig.asked(), rig.started.elapsed());
    assert!(asked as u128 <= spent.as_millis() / AT_LEAST.as_millis() + 1, "{asked} questions in {spent:?}");
    assert_eq!(rig.fake.most_at_once.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_right_token_among_wrong_ones_is_never_refused() {
    let rig = Rig::one();
    for _ in 0..100 {
        let slot = rig.slot.clone();
        tokio::spawn(async move { slot.look_again(&|| false).await });
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    rig.says(value("two"));
    assert_eq!(rig.presents("two").await, (true, LookedAgain::Asked));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_over_the_limit_are_refused_as_busy() {
    let rig = Rig::one();
    *rig.fake.takes.lock() = Duration::from_secs(2);
    let crowd: Vec<_> = (0..WAITING_MAX)
        .map(|_| rig.slot.clone())
        .map(|slot| tokio::spawn(async move { slot.look_again(&|| false).await }))
        .collect();
    while rig.slot.waiting.available_permits() > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(rig.presents("x").await.1, LookedAgain::Busy);
    *rig.fake.takes.lock() = Duration::ZERO;
    for one in crowd {
        assert_eq!(one.await.unwrap(), LookedAgain::Asked);
    }
    assert_eq!(rig.presents("x").await.1, LookedAgain::Asked);
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_finds_a_rotation_that_no_client_presents() {
    let rig = Rig::one();
    rig.says(value("two"));
    rig.until("the new value is known", || rig.holds("two")).await;
    assert_eq!(rig.asked(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_value_stays_valid_during_the_overlap() {
    let rig = Rig::one();
    assert!(rig.slot.before().is_none());
    rig.says(value("two"));
    assert!(rig.presents("two").await.0);
    assert!(matches!(rig.slot.before(), Some(Before::Value(secret)) if secret.expose() == b"one"));
    rig.until("the overlap is over", || rig.slot.before().is_none()).await;
    assert!(rig.holds("two"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_keeps_the_value_and_is_reported_until_one_succeeds() {
    let rig = Rig::one();
    for error in [
        ReadError::Unreachable("x".into()),
        ReadError::Timeout(Duration::from_secs(5)),
        ReadError::Sealed,
        ReadError::Forbidden,
        ReadError::TooLarge(1),
        ReadError::Nonsense("x"),
        ReadError::Value(BadValue::Empty),
    ] {
        let kind = error.kind();
        rig.says(Err(error));
        assert_eq!(rig.presents("two").await, (false, LookedAgain::NoAnswer), "{kind}");
        assert_eq!(rig.trouble.lock().clone(), Some(format!("fake: {kind}")));
        assert!(rig.holds("one"));
    }
    rig.says(Ok(Found::Absent));
    assert_eq!(rig.presents("two").await.1, LookedAgain::NoAnswer);
    assert!(rig.holds("one"), "a secret that vanished closes nothing");
    rig.says(value("two"));
    assert!(rig.presents("two").await.0);
    assert_eq!(*rig.trouble.lock(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limiting_source_is_neither_read_nor_waited_for() {
    let rig = Rig::one();
    rig.says(Err(ReadError::RateLimited { retry_after: Some(Duration::from_secs(4)) }));
    assert_eq!(rig.presents("two").await.1, LookedAgain::NoAnswer);
    let asked = rig.asked();
    rig.says(value("two"));
    assert_eq!(rig.presents("two").await, (false, LookedAgain::NoAnswer));
    assert_eq!(rig.asked(), asked, "nobody waited for it");
    let before = Instant::now();
    rig.until("it is asked again when the time is over", || rig.holds("two")).await;
    assert!(before.elapsed() > Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn observers_get_a_value_before_its_waiters_continue() {
    let rig = Rig::new(First::Unknown);
    assert!(!rig.slot.is_known());
    let heard: Arc<Mutex<Vec<Option<Vec<u8>>>>> = Arc::default();
    let listener = heard.clone();
    rig.slot.observe(Box::new(move |_, value| listener.lock().push(value.map(|v| v.expose().to_vec()))));
    rig.says(Ok(Found::Absent));
    rig.presents("x").await;
    assert_eq!((rig.slot.is_known(), heard.lock().clone()), (true, vec![None]));
    rig.says(value("two"));
    rig.presents("two").await;
    rig.presents("x").await;
    assert_eq!(heard.lock().clone(), vec![None, Some(b"two".to_vec())], "the same value again is no news");
}

#[test]
fn a_rarely_polled_source_is_retried_sooner_after_a_failure() {
    let intervals =
        |usual| [0, 1, 2, 3, 8, 1000].map(|failures| poll_interval(Duration::from_secs(usual), failures).as_secs());
    assert_eq!(intervals(3600), [3600, 30, 60, 120, 3600, 3600]);
    assert_eq!(intervals(2), [2; 6]);
}
