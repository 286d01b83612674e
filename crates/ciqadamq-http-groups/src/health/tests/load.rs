//! An application that is slow, or has much to do.

use rand::Rng as _;
use rand::rngs::StdRng;

use super::site::EVENT_REQUESTS_MAX;
use super::*;

fn one_worker() -> Server {
    Server { workers: 1, ..Server::default() }
}

fn handled_between(site: &Site, kind: Kind, from: f64, to: f64) -> f64 {
    let times = site.messages.iter().filter(|message| message.kind == kind).filter_map(|message| message.first_handled);
    times.filter(|at| (from..to).contains(&at.as_secs_f64())).count() as f64
}

#[test]
fn a_quiet_text_waits_for_nothing() {
    simulate(BOTH_FORMS, Server::default, |site| {
        site.chat(200, 0.5, 100.0, 1);
        site.run_until(110.0);
        at_most("delay", site.longest_delay(), 0.04);
        at_most("requests", site.sent.len() as f64, site.messages.len() as f64 + 2.0);
    });
}

#[test]
fn a_slow_worker_behind_an_impatient_proxy_works_off_its_backlog() {
    for (absent, work) in [(0, 80.0), (1, 160.0)] {
        for proxy_timeout in [5.0, 60.0] {
            simulate(
                BOTH_FORMS,
                || Server { per_text: 0.4, per_push: 0.4, proxy_timeout, ..one_worker() },
                |site| {
                    site.publish_all((0..200).map(|lane| Message { absent, ..Message::text(lane, 0.0) }));
                    site.run_until(600.0);
                    assert!(site.messages.iter().all(|message| message.end == Some(End::Done)));
                    at_most("delay", site.longest_delay(), 1.6 * work);
                },
            );
        }
    }
}

#[test]
fn long_lists_shrink_when_the_application_becomes_slow() {
    simulate(
        BATCHES,
        || Server { per_text: 0.0001, proxy_timeout: 5.0, ..one_worker() },
        |site| {
            site.publish_all((0..3000).map(|lane| Message::text(lane, 0.0)));
            site.run_until(10.0);
            site.server.per_text = 0.4;
            site.publish_all((0..200).map(|lane| Message::text(lane, 10.0)));
            site.run_until(600.0);
            site.expect_good_texts_done();
            at_most("delay", site.longest_delay(), 240.0);
        },
    );
}

#[test]
fn the_pushes_of_a_room_leave_the_only_worker_to_the_texts() {
    simulate(
        BATCHES,
        || Server { per_push: 0.2, ..one_worker() },
        |site| {
            site.set_event_requests(1);
            site.chat(200, 2.0, 40.0, 0);
            site.publish_all(
                (0..4).map(|number| Message { absent: 200, ..Message::text(500, f64::from(10 * number)) }),
            );
            site.run_until(200.0);
            assert!(site.messages.iter().all(|message| message.end == Some(End::Done)));
            at_most("delay", site.longest_delay(), 2.0);
        },
    );
}

#[test]
fn a_push_provider_that_fails_or_hangs_slows_no_text() {
    for (forms, secs) in [(BOTH_FORMS, 0.001), (BATCHES, 5.0), (BATCHES, 60.0)] {
        simulate(
            forms,
            || Server { pushes_fail: Some((35.0, secs)), ..Server::default() },
            |site| {
                site.chat(200, 2.0, 200.0, 1);
                site.publish_all(
                    (0..20).map(|number| Message { absent: 100, ..Message::text(500, f64::from(10 * number)) }),
                );
                site.run_until(210.0);
                site.expect_good_texts_done();
                at_most("delay", site.longest_delay(), 0.2);
            },
        );
    }
}

fn push(lane: u64, at_secs: f64) -> Message {
    Message { kind: Kind::Push, ..Message::text(lane, at_secs) }
}

#[test]
pub fn a_provider_that_begins_to_hang_between_two_rooms_leaves_a_worker_to_the_texts() {
    for lull in [0.2, 1.0, 30.0] {
        simulate(
            BATCHES,
            || Server { per_push: 0.005, ..Server::default() },
            |site| {
                site.publish_all((0..2000).map(|lane| push(lane, 0.0)));
                while site.messages.iter().any(|message| message.end.is_none()) {
                    site.run_until(site.now.as_secs_f64() + 0.01);
                }
                let begin = site.now.as_secs_f64() + lull;
                site.server.pushes_fail = Some((begin, 1000.0));
                site.publish_all((0..2000).map(|lane| push(lane, begin + lane as f64 / 2000.0)));
                site.chat(200, 5.0, 200.0, 0);
                site.run_until(210.0);
                at_most("delay", site.longest_delay(), 0.2);
            },
        );
    }
}

fn call_time(random: &mut StdRng) -> f64 {
    random.random_range(0.05..0.35)
}

fn in_turn(workers: usize) -> Server {
    let provider = |random: &mut StdRng, pushes| (0..pushes).map(|_| call_time(random)).sum();
    Server { workers, provider, ..Server::default() }
}

fn push_delays(site: &Site) -> Vec<f64> {
    let mut delays: Vec<_> = site.messages.iter().filter(|one| one.kind == Kind::Push).map(Message::delay).collect();
    delays.sort_by(f64::total_cmp);
    delays
}

#[test]
pub fn lists_get_shorter_when_the_only_worker_slows_down() {
    simulate(BATCHES, one_worker, |site| {
        site.set_event_requests(1);
        site.server.per_push = 0.001;
        site.publish_all((0..1000).map(|lane| push(lane, 0.0)));
        site.run_until(10.0);
        site.server.per_push = 0.04;
        site.publish_all((0..1000).map(|lane| push(lane, 10.0)));
        site.run_until(22.0);
        site.chat(200, 2.0, 40.0, 0);
        site.run_until(60.0);
        at_most("delay", site.longest_delay(), 1.5);
    });
}

/// A list of concurrent pushes takes as long as its slowest, so shorter lists would only lower the rate.
#[test]
pub fn concurrent_pushes_keep_their_lists_although_some_are_slow() {
    type Provider = fn(&mut StdRng, usize) -> f64;
    let uneven: Provider = |random, pushes| (0..pushes).map(|_| random.random_range(0.2..0.8)).fold(0.0, f64::max);
    let half_given_up: Provider =
        |random, pushes| if (0..pushes).any(|_| random.random_bool(0.5)) { 5.0 } else { 0.05 };
    for (provider, last_secs) in [(uneven, 15.0), (half_given_up, 75.0)] {
        simulate(
            BATCHES,
            || Server { provider, per_push: 0.0001, ..Server::default() },
            |site| {
                site.publish_all((0..2000).map(|lane| push(lane, 0.0)));
                site.run_until(200.0);
                at_most("the last push", push_delays(site)[1999], last_secs);
            },
        );
    }
}

#[test]
fn pushes_of_uneven_length_use_all_their_requests_and_delay_no_text() {
    for workers in [5, 128] {
        simulate(
            BATCHES,
            || in_turn(workers),
            |site| {
                let requests = workers.min(17) - 1;
                site.set_event_requests(requests as u16);
                let work = 500.0 * 0.2 / requests as f64;
                site.publish_all((0..500).map(|lane| push(lane, 0.0)));
                site.chat(200, 5.0, work, 0);
                site.run_until(100.0);
                at_most("the last push", push_delays(site)[499], 1.25 * work + 2.0);
                at_most("a text", site.median_delay(), 0.2);
            },
        );
    }
}

#[test]
fn a_few_slow_pushes_do_not_hold_up_the_others() {
    let at_once = |random: &mut StdRng, pushes| {
        (0..pushes).map(|_| if random.random_ratio(1, 50) { 3.0 } else { call_time(random) }).fold(0.0, f64::max)
    };
    for provider in [at_once, in_turn(128).provider] {
        simulate(
            BATCHES,
            || Server { provider, ..in_turn(128) },
            |site| {
                site.set_event_requests(16);
                site.publish_all((0..1200).map(|lane| push(lane, lane as f64 / 20.0)));
                site.run_until(100.0);
                at_most("median delay", push_delays(site)[600], 0.8);
            },
        );
    }
}

#[test]
fn the_retries_after_a_providers_failure_widen_and_delay_no_new_push() {
    for failure_secs in [3.0, 20.0] {
        simulate(
            BATCHES,
            || Server::concurrent(0.1),
            |site| {
                site.publish_all((0..1000).map(|lane| push(lane, 0.0)));
                site.run_until(10.0);
                site.server.pushes_fail = Some((10.0, 0.0001));
                site.publish_all((0..1000).map(|lane| push(lane, 10.0)));
                let repaired = 10.0 + failure_secs;
                site.run_until(repaired);
                site.server.pushes_fail = None;
                let new = site.publish(push(5000, repaired + 0.5));
                site.run_until(200.0);
                at_most("a new push", site.messages[new].delay(), 1.0);
                let longest = site.messages.iter().map(Message::delay).fold(0.0, f64::max);
                at_most("the retries", longest - failure_secs, 20.0);
            },
        );
    }
}

#[test]
fn the_retries_of_a_push_that_hangs_delay_no_other() {
    simulate(BOTH_FORMS, Server::default, |site| {
        site.publish(Message { harm: Some(Harm::Hangs), ..push(5000, 0.0) });
        site.publish_all((60..300).map(|secs| push(secs, secs as f64)));
        site.run_until(310.0);
        at_most("delay", site.messages[1..].iter().map(Message::delay).fold(0.0, f64::max), 0.2);
    });
}

#[test]
fn the_first_attempts_of_a_push_that_hangs_hardly_delay_another() {
    for bad_at in [0.0, 3.5] {
        simulate(BOTH_FORMS, Server::default, |site| {
            site.publish(Message { harm: Some(Harm::Hangs), ..push(5000, bad_at) });
            site.publish_all((1..100).map(|secs| push(secs, secs as f64)));
            site.run_until(110.0);
            at_most("delay", site.messages[1..].iter().map(Message::delay).fold(0.0, f64::max), 1.0);
        });
    }
}

/// A member's lane takes one push event for each round trip, so nine texts a second are the most.
#[test]
fn batches_carry_the_pushes_of_a_large_room_and_more_requests_reach_nearly_the_rate_of_its_lanes() {
    for (requests, rate_min) in [(EVENT_REQUESTS_MAX, 6.0), (16, 7.5)] {
        simulate(
            BATCHES,
            || Server::concurrent(0.1),
            |site| {
                site.set_event_requests(requests);
                site.chat(200, 12.0, 10.0, 300);
                site.run_until(10.0);
                let rate = handled_between(site, Kind::Push, 4.0, 10.0) / 6.0 / 300.0;
                at_most("missing from the rate", 9.0 - rate, 9.0 - rate_min);
            },
        );
    }
}

#[test]
fn batches_carry_800_private_texts_a_second() {
    simulate(
        BATCHES,
        || Server::concurrent(0.1),
        |site| {
            site.chat(400, 800.0, 8.0, 1);
            site.run_until(8.0);
            for kind in [Kind::Text, Kind::Push] {
                at_most("missing from the rate", 800.0 - handled_between(site, kind, 4.0, 8.0) / 4.0, 40.0);
            }
        },
    );
}

#[test]
pub fn a_distant_backend_gets_lists_too() {
    simulate(
        BATCHES,
        || Server::concurrent(0.8),
        |site| {
            site.publish_all((0..3000).map(|lane| Message::text(lane, 0.0)));
            site.run_until(30.0);
            at_most("delay", site.longest_delay(), 12.0);
        },
    );
}

#[test]
pub fn two_hundred_pushes_of_three_seconds_leave_one_of_five_workers_to_the_texts() {
    for burst in [0, 200] {
        simulate(
            BATCHES,
            || Server { per_push: 0.1, worker_timeout: 1000.0, ..Server::default() },
            |site| {
                site.publish_all((0..burst).map(|lane| push(lane, 0.0)));
                site.run_until(10.0);
                site.server.per_push = 3.0;
                site.publish_all((0..200).map(|lane| push(lane, 10.0)));
                site.chat(200, 2.0, 300.0, 0);
                site.run_until(900.0);
                at_most("a text", site.longest_delay(), 0.2);
                at_most("the last push", push_delays(site)[199 + burst as usize], 200.0);
            },
        );
    }
}

#[test]
pub fn a_proxy_that_refuses_requests_beyond_its_workers_delays_little() {
    for (forms, refusal) in [(BOTH_FORMS, 429), (BATCHES, 503)] {
        simulate(
            forms,
            || Server { workers: 4, per_text: 0.05, refuses_excess: Some(refusal), ..Server::default() },
            |site| {
                site.publish_all((0..1000).map(|lane| Message::text(lane, 0.0)));
                site.run_until(300.0);
                at_most("delay", site.longest_delay(), if site.has_batches { 16.0 } else { 36.0 });
                at_most("requests", site.sent.len() as f64, 3000.0);
            },
        );
    }
}

#[test]
pub fn a_retry_does_not_wait_for_the_end_of_a_backlog() {
    simulate(BOTH_FORMS, Server::default, |site| {
        let unlucky = site.publish(Message { harm: Some(Harm::ThrowsOnce), ..Message::text(5000, 0.0) });
        site.publish_all((0..3000).map(|lane| Message::text(lane, 0.0)));
        site.run_until(20.0);
        at_most("delay", site.messages[unlucky].delay(), 2.0);
    });
}

#[test]
fn lists_that_time_out_shrink_although_each_item_is_quick() {
    simulate(
        BATCHES,
        || Server { worker_timeout: 1000.0, ..Server::concurrent(0.002) },
        |site| {
            site.publish_all((0..3000).map(|lane| Message::text(lane, 0.0)));
            site.run_until(10.0);
            site.server.per_text = 0.2;
            site.publish_all((0..3000).map(|lane| Message::text(lane, 10.0)));
            site.run_until(300.0);
            let repeated = site.good_texts().filter(|text| text.times_handled > 1).count();
            at_most("texts beyond the first lists that are handled again", repeated as f64 - 1600.0, 0.0);
        },
    );
}
