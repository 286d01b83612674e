use std::time::Duration;

use tokio::time::Instant;

use super::model::Client::{self, Backend, Crowd, Loop, Steady};
use super::model::{Request, SECOND, Site, run};
use super::{Load, Pacing};

const SINGLE: Site = Site { commit: 400, is_clustered: false, has_pauses: true };
const CLUSTERED: Site = Site { commit: 1200, is_clustered: true, has_pauses: true };
const SLOW_DISK: Site = Site { commit: 8000, ..SINGLE };
const EVEN: Client = Steady { tick: 500, burst: 1 };
const RANDOM: Client = Crowd { per_second: 2000 };

/// Each site with its seed.
fn runs() -> impl Iterator<Item = (u64, Site)> {
    (1..).zip([SINGLE, CLUSTERED, SLOW_DISK])
}

/// Compares the first client's rate with its rate on a node that never pauses.
#[track_caller]
fn assert_keeps(share: f64, clients: &[Client]) {
    for (seed, site) in runs() {
        let rate = run(seed, site, clients).rates[0];
        let unpaused = run(seed, Site { has_pauses: false, ..site }, clients).rates[0];
        assert!(rate >= share * unpaused, "seed {seed}, {site:?}, {clients:?}: {rate} of {unpaused} a second");
    }
}

#[test]
fn messages_share_commits_with_and_without_a_backend_that_awaits_a_few() {
    let flows = [
        vec![EVEN],
        vec![RANDOM],
        // Some steps of a pause are silent.
        vec![Steady { tick: 3000, burst: 6 }],
        // The pace of these senders matches that of the pauses.
        vec![Steady { tick: 5000, burst: 1 }; 10],
        vec![Steady { tick: 7000, burst: 1 }; 14],
        // One of three nodes has this share.
        vec![Crowd { per_second: 667 }],
    ];
    let backends = [None, Some(Backend { tick: SECOND, in_a_row: 8 }), Some(Backend { tick: SECOND / 8, in_a_row: 1 })];
    for flow in flows {
        for backend in backends {
            let clients = [flow.as_slice(), backend.as_slice()].concat();
            for (seed, site) in runs() {
                let commits = run(seed, site, &clients).commits_per_request;
                assert!(commits <= 0.3, "seed {seed}, {site:?}, {clients:?}: {commits} commits a message");
            }
        }
    }
}

#[test]
fn any_loop_keeps_its_rate_on_a_node_of_its_own() {
    for request in [Request::Publish, Request::Response, Request::Ack] {
        for (window, think) in [(1, 100), (1, 1500), (10, 1000)] {
            assert_keeps(0.95, &[Loop { request, window, think }]);
        }
    }
}

#[test]
fn a_publisher_that_awaits_its_confirmations_keeps_its_rate_beside_other_traffic() {
    for others in [EVEN, Crowd { per_second: 1000 }] {
        for (window, think) in [(1, 100), (1, 1000), (1, 3000), (10, 1000)] {
            assert_keeps(0.9, &[Loop { request: Request::Publish, window, think }, others]);
        }
    }
}

#[test]
fn a_slow_publisher_does_not_set_the_pace_of_a_quick_one() {
    let publisher = |think| Loop { request: Request::Publish, window: 1, think };
    assert_keeps(0.85, &[publisher(100), publisher(2000), RANDOM]);
}

#[test]
fn workers_and_logins_keep_their_rate_beside_other_traffic() {
    for (request, window) in [(Request::Ack, 1), (Request::Ack, 8), (Request::Login, 1)] {
        assert_keeps(0.85, &[Loop { request, window, think: 300 }, RANDOM]);
    }
}

#[test]
fn many_clients_that_each_await_a_response_keep_their_rate() {
    assert_keeps(0.9, &[Loop { request: Request::Response, window: 200, think: 6000 }]);
}

#[test]
fn the_round_of_a_publisher_with_a_window_shares_commits() {
    let commits =
        run(1, SINGLE, &[Loop { request: Request::Publish, window: 64, think: 3000 }, EVEN]).commits_per_request;
    assert!(commits <= 0.06, "{commits} commits a message");
}

#[test]
fn a_short_chain_of_commits_on_a_quiet_node_hardly_waits() {
    let wait = run(1, SINGLE, &[Backend { tick: SECOND / 5, in_a_row: 14 }]).wait;
    assert!(wait <= 1.5 * SINGLE.commit as f64, "{wait} microseconds");
}

#[test]
fn a_cluster_with_enough_messages_in_each_batch_pauses_briefly() {
    let wait = run(2, CLUSTERED, &[Steady { tick: 5000, burst: 1 }; 10]).wait;
    assert!(wait <= 3.0 * CLUSTERED.commit as f64, "{wait} microseconds");
}

#[test]
fn rare_commits_never_wait() {
    assert_keeps(1.0, &[Loop { request: Request::Response, window: 1, think: 5000 }]);
}

#[test]
fn a_batch_with_many_awaited_acknowledgements_in_few_changes_never_waits() {
    let pauses = |awaited| {
        let start = Instant::now();
        let mut pacing = Pacing::new(start, false);
        let is_paused = |millis: &u64| {
            let now = start + Duration::from_millis(*millis);
            let pause = pacing.begin(now, Load { changes: 3, awaited, ..Load::default() });
            pacing.committed(now);
            pause.is_some()
        };
        (0..100).filter(is_paused).count()
    };
    assert_eq!(pauses(200), 0);
    assert!(pauses(3) > 50);
}
