//! What `status` says about a backend that works, but too slowly.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::{WAIT, eventually_within};

use super::window::{LANES_GROUP, backend, lane_options, one_for_each_lane};
use super::*;

/// No message gets this old, and the broker judges the rate every two seconds.
const OLD_BACKLOG: (&str, i64) = ("limits.old_backlog_secs", 60);

#[test]
fn minutes_of_work_in_the_readers_window_are_listed_while_the_first_message_is_young() {
    let app = Application::start();
    respond_in_turn(&app, Duration::from_millis(100));
    let broker = Broker::start(lane_options(&app).set(OLD_BACKLOG.0, OLD_BACKLOG.1));
    backend(&broker).publish_burst(one_for_each_lane(2000, "text"));

    let parts = ["At their present rate, they need", "batches = true", "max_requests", OLD_BACKLOG.0];
    expect_status(&broker, "old_backlog", LANES_GROUP, &parts);
    // The messages move, so the alert for a consumer that hangs has no cause.
    assert!(broker.rest.metric("ciqadamq_backend_queue_unacknowledged_seconds", &[LANES_GROUP]) < 5.0);
    assert!(broker.rest.metric("ciqadamq_backend_queue_oldest_seconds", &[LANES_GROUP]) >= 5.0);

    app.respond(|_| Some(200));
    wait_for_no_problem(&broker);
}

#[test]
fn a_burst_that_drains_in_seconds_is_never_listed() {
    let app = Application::start();
    respond_in_turn(&app, Duration::from_millis(20));
    let broker = Broker::start(lane_options(&app).set(OLD_BACKLOG.0, OLD_BACKLOG.1));
    backend(&broker).publish_burst(one_for_each_lane(450, "text"));
    eventually_within(3 * WAIT, "the burst has drained", || {
        assert_eq!(broker.rest.get("/api/v1/problems").json()["problems"], json!([]));
        (broker.rest.group(SHARE_NAME)["backlog"] == 0).then_some(())
    });
}

/// The application has one worker.
fn respond_in_turn(app: &Application, time: Duration) {
    app.respond(move |_| {
        thread::sleep(time);
        Some(200)
    });
}
