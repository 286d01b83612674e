//! A node whose replica lags loses its queues to a node that is current.

use std::time::Duration;

use ciqadamq_tests::{Cluster, Host};

use super::*;

/// A node with such syncs lags by over a second.
const SLOW_SYNC: Duration = Duration::from_millis(1200);

#[test]
fn another_node_takes_the_queue_from_one_with_a_slow_disk_and_keeps_it() {
    let app = Application::start();
    let hosts = [(); 3].map(|()| Host::build());
    let host = |node: u8| &hosts[usize::from(node) - 1];
    let mut cluster = Cluster::start_lean(3, |node| host(node).run(app.options()));
    cluster.wait_session_voters(&[1, 2, 3]);
    // A leader with a slow disk steps down, so the reader's role does not matter.
    let slow = reader(&cluster[1]);
    let healthy = slow % 3 + 1;
    let mut ann = phone(&cluster[healthy], "ann");

    // The slow node has this request open when it loses the queue.
    app.respond(|_| None);
    send(&mut ann, 0..1);
    let open = app.held(1).remove(0);
    host(slow).set_sync_delay(SLOW_SYNC);
    let mut sent = 1;
    let successor = eventually("another node reads the queue", || {
        send(&mut ann, sent..sent + 1);
        sent += 1;
        Some(reader(&cluster[healthy])).filter(|node| *node != slow)
    });
    assert_eq!(app.held(2)[1].id(), open.id());
    assert!(cluster[successor].log().contains("taking a queue from a node that lags"));
    app.respond(|_| Some(200));
    eventually("the backend has all texts", || {
        (texts_of("ann", &app.requests()).last() == numbers(0..sent).last()).then_some(())
    });
    assert_eq!(texts_of("ann", &app.requests()), [numbers(0..1), numbers(0..sent)].concat());

    host(slow).set_sync_delay(Duration::ZERO);
    cluster.wait_ready();
    send(&mut phone(&cluster[slow], "bob"), 0..3);
    app.wait_for(3, |request| request.json["sender"] == "bob");
    assert_eq!(reader(&cluster[slow]), successor);
}

/// The node that reads the queue, as `node` sees it.
fn reader(node: &Broker) -> u8 {
    eventually("a node reads the queue", || {
        let found = node.rest.get("/api/v1/sessions/$bridge%2Fhttp%2Bapp%2Fchatsync").json();
        found["session"]["node"].as_u64()?.try_into().ok()
    })
}
