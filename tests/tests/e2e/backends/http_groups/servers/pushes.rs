//! Texts beside push events whose provider is slow, fails or hangs. One application serves both queues.

use ciqadamq_tests::Cluster;
use ciqadamq_tests::chatsync::TOPIC;

use super::journal::{PUSH, TEXT};
use super::*;

const ABSENT_MEMBERS: usize = 200;
const WORKERS: usize = 5;

const FAILING: Story = Story { run: fail_at_once, timeout_secs: 60 };
const HANGING: Story = Story { run: hang, timeout_secs: 4 };

#[test]
fn a_live_text_does_not_wait_behind_the_batched_pushes_of_a_room() {
    const TEXT_COUNT: usize = 9;
    let backend = Backend::with_gunicorn(&["--env=PUSH_SECS=0.2"]);
    let options = options(&backend.url(), Form::Batches).set("http_groups.app.max_event_requests", 1);
    let broker = Broker::start(with_pushes(options));
    let mut ann = phone(&broker, "ann");
    publish_to_room(&broker);
    wait_for_count(&backend, "handled", PUSH, 10);

    let mut pushes_ahead = Vec::new();
    for number in 0..TEXT_COUNT {
        send(&mut ann, number..number + 1);
        let published = backend.journal().entries.len();
        wait_for_count(&backend, "handled", TEXT, number + 1);
        let entries = backend.journal().entries;
        let arrived = entries.iter().rposition(|entry| entry["handled"]["type"] == TEXT).unwrap();
        let meanwhile = entries.iter().take(arrived).skip(published);
        pushes_ahead.push(meanwhile.filter(|entry| entry["handled"]["type"] == PUSH).count());
    }
    assert!(backend.journal().count("handled", PUSH) < ABSENT_MEMBERS, "the pushes have ended before the texts");
    // A stall of the machine lets pushes pass one text, but not most of them.
    pushes_ahead.sort_unstable();
    println!("pushes ahead of each text: {pushes_ahead:?}");
    assert!(pushes_ahead[TEXT_COUNT / 2] <= 5, "{pushes_ahead:?}");
}

#[test]
fn php_keeps_one_of_five_workers_for_the_texts_beside_pushes_of_three_seconds() {
    let mut backend = Backend::new();
    backend.start_php();
    let broker = Broker::start(with_pushes(options(&backend.url(), Form::Batches)));
    let mut ann = phone(&broker, "ann");
    publish_to_room(&broker);

    let mut texts = 0;
    eventually_within(PATIENCE, "each request has had several rounds of pushes", || {
        send(&mut ann, texts..texts + 1);
        texts += 1;
        wait_for_count(&backend, "handled", TEXT, texts);
        (backend.journal().count("ended", PUSH) >= 3 * WORKERS).then_some(())
    });
    assert_eq!(wait_for_texts(&backend, &broker, &Texts::from([("ann".into(), numbers(0..texts))])), 0);
    assert_eq!(backend.journal().open_pushes_max(), WORKERS - 1);
}

#[test]
fn a_failing_provider_slows_no_single_text() {
    FAILING.on_one_node(Form::Single);
}

#[test]
fn a_failing_provider_slows_no_batched_text() {
    FAILING.on_one_node(Form::Batches);
}

#[test]
fn a_failing_provider_slows_no_single_text_on_another_node() {
    FAILING.on_two_nodes(Form::Single);
}

#[test]
fn a_hanging_provider_leaves_workers_for_batched_texts() {
    HANGING.on_one_node(Form::Batches);
}

#[test]
fn a_hanging_provider_leaves_workers_for_batched_texts_on_another_node() {
    HANGING.on_two_nodes(Form::Batches);
}

struct Story {
    /// It gets the node that reads the texts.
    run: fn(&Backend, &Broker),
    /// gunicorn ends a worker soon after this time, and well before the broker expects that worker to be free.
    timeout_secs: i64,
}

impl Story {
    fn start_backend(&self) -> Backend {
        Backend::with_gunicorn(&[&format!("--workers={WORKERS}"), &format!("--timeout={}", self.timeout_secs + 1)])
    }

    fn options(&self, backend: &Backend, form: Form) -> BrokerOptions {
        options(&backend.url(), form).set(TIMEOUT_SECS, self.timeout_secs)
    }

    #[track_caller]
    fn on_one_node(&self, form: Form) {
        let backend = self.start_backend();
        (self.run)(&backend, &Broker::start(with_pushes(self.options(&backend, form))));
    }

    /// The filter of the push events is new, and only one node has been restarted for it.
    #[track_caller]
    fn on_two_nodes(&self, form: Form) {
        let backend = self.start_backend();
        let mut cluster = Cluster::start_lean(3, |_| self.options(&backend, form));
        cluster.wait_session_voters(&[1, 2, 3]);
        let texts_node = reading_node(&cluster[1], TEXTS);
        let pushes_node = if texts_node == 3 { 2 } else { 3 };
        cluster[pushes_node].set(FILTERS, [TEXTS, PUSHES]);
        cluster[pushes_node].restart();
        assert_eq!(reading_node(&cluster[1], PUSHES), pushes_node);

        (self.run)(&backend, &cluster[texts_node]);
        assert_eq!(reading_node(&cluster[1], TEXTS), texts_node);
    }
}

/// The texts must keep their concurrent requests, and none of those may fail.
fn fail_at_once(backend: &Backend, node: &Broker) {
    backend.begin("provider-fails");
    publish_to_room(node);
    wait_for_count(backend, "ended", PUSH, 10);

    backend.begin("holding");
    let mut sent = Texts::new();
    for held in 1..WORKERS {
        let userid = format!("u{held}");
        phone(node, &userid).publish_ok(TOPIC, "hold", 1);
        sent.insert(userid, vec!["hold".into()]);
        wait_for_count(backend, "began", TEXT, held);
    }
    sent.extend(send_from_phones(node, &["ann"], 0..30));
    wait_for_count(backend, "handled", TEXT, 30);
    backend.end("holding");
    assert_eq!(wait_for_texts(backend, node, &sent), 0);
    assert_eq!(failed_requests(node, TEXTS), 0);

    backend.end("provider-fails");
    wait_for_count(backend, "handled", PUSH, ABSENT_MEMBERS);
}

/// A worker must always be free of pushes, although the provider has been quick before.
fn hang(backend: &Backend, node: &Broker) {
    let mut ann = phone(node, "ann");
    publish_to_room(node);
    wait_for_count(backend, "ended", PUSH, ABSENT_MEMBERS);
    wait_until_drained(node, PUSHES);
    let healthy = backend.journal();

    backend.begin("provider-hangs");
    publish_to_room(node);
    let mut texts = 0;
    eventually_within(PATIENCE, "gunicorn has ended three hanging workers", || {
        send(&mut ann, texts..texts + 1);
        texts += 1;
        (backend.journal().count("ended", PUSH) >= healthy.count("ended", PUSH) + 3).then_some(())
    });
    assert_eq!(wait_for_texts(backend, node, &Texts::from([("ann".into(), numbers(0..texts))])), 0);
    let mut journal = backend.journal();
    journal.entries.drain(..healthy.entries.len());
    println!("{} workers have hung at once", journal.open_pushes_max());
    assert!(journal.open_pushes_max() < WORKERS, "pushes have held all workers");
    expect_status(node, "bridge", TITLE, &["critical", "cannot deliver", "push service"]);
}

fn with_pushes(options: BrokerOptions) -> BrokerOptions {
    options.set(FILTERS, [TEXTS, PUSHES])
}

/// No member has a session, so each gets a push event.
#[track_caller]
fn publish_to_room(node: &Broker) {
    let userids: Vec<_> = (0..ABSENT_MEMBERS).map(|number| format!("member{number}")).collect();
    let message = json!({"topic": "chat/{userid}/room", "userids": userids, "payload": "hello", "qos": 1});
    let response = node.rest.post("/api/v1/publish", &message);
    assert_eq!(response.status, 200, "{}", response.text());
}

#[track_caller]
fn wait_for_count(backend: &Backend, step: &str, item_type: &str, count: usize) {
    eventually_within(PATIENCE, &format!("the journal has `{step}` for {count} items of type {item_type}"), || {
        (backend.journal().count(step, item_type) >= count).then_some(())
    });
}
