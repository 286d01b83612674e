//! A proxy that responds in the application's place.

use std::time::Duration;

use rand::Rng as _;

use super::queue::PARK_AFTER;
use super::*;
use crate::response::RequestError;

const BEGIN: f64 = 20.0;

fn down_until(end: f64, error: &RequestError) -> Server {
    let error = error.clone();
    let gate = move |arrival: &mut server::Arrival<'_>| (BEGIN..end).contains(&arrival.secs).then(|| error.clone());
    Server { gate: Box::new(gate), ..Server::concurrent(0.1) }
}

/// The seconds after `end` until the last sender's waiting text is handled.
fn resumption(site: &Site, end: f64) -> f64 {
    let mut lanes = std::collections::BTreeMap::new();
    for text in site.good_texts().filter(|text| text.at.as_secs_f64() < end) {
        let after = text.at.as_secs_f64() + text.delay() - end;
        if after > 0.0 {
            lanes.entry(text.lane).and_modify(|first: &mut f64| *first = first.min(after)).or_insert(after);
        }
    }
    lanes.into_values().fold(0.0, f64::max)
}

#[test]
pub fn with_batches_an_outage_of_any_kind_and_length_fails_no_text() {
    let end = BEGIN + PARK_AFTER.as_secs_f64() + 100.0;
    let errors = [502, 403, 429, 504].map(status);
    let others = [RequestError::InvalidResponse(200), RequestError::NoConnection(String::new())];
    for error in errors.iter().chain(&others) {
        simulate(
            BATCHES,
            || down_until(end, error),
            |site| {
                site.chat(100, 0.2, end, 0);
                for secs in (100..end as u32).step_by(97) {
                    site.run_until(secs.into());
                    assert!(site.is_reported(), "{error} is not reported at {secs} s");
                }
                site.run_until(end + 60.0);
                site.expect_good_texts_done();
                assert!(site.good_texts().all(|text| text.failure.is_none() && text.times_handled == 1));
                at_most("resumption", resumption(site, end), 3.0);
                assert!(!site.is_reported());
            },
        );
    }
}

#[test]
pub fn a_deployment_with_many_waiting_senders_gets_few_requests() {
    const END: f64 = BEGIN + 120.0;
    simulate(
        BOTH_FORMS,
        || down_until(END, &status(502)),
        |site| {
            let senders = if site.has_batches { 10_000 } else { 1000 };
            site.publish_all((0..senders).map(|lane| Message::text(lane, BEGIN + lane as f64 / senders as f64)));
            site.run_until(END);
            assert!(site.is_reported());
            site.run_until(END + 60.0);
            site.expect_good_texts_done();
            at_most("requests", site.requests_between(BEGIN, END) as f64, 600.0);
            let full_rate = if site.has_batches { 12_000.0 } else { 150.0 };
            at_most("resumption", resumption(site, END), 3.0 + senders as f64 / full_rate + 1.0);
        },
    );
}

#[test]
pub fn without_batches_the_probes_of_an_outage_do_not_wait_after_it() {
    const END: f64 = BEGIN + 300.0;
    simulate_on(
        &[1],
        NO_BATCHES,
        || down_until(END, &status(502)),
        |site| {
            site.publish_all((0..30).map(|lane| Message::text(lane, BEGIN + 1.0)));
            site.run_until(END + 60.0);
            site.expect_good_texts_done();
            at_most("resumption", resumption(site, END), 3.0);
        },
    );
}

#[test]
pub fn a_gateway_that_responds_with_504_at_once_does_not_slow_the_recovery() {
    const END: f64 = BEGIN + 3.0;
    simulate(
        BOTH_FORMS,
        || Server { workers: 40, per_request: 0.002, per_text: 0.5, ..down_until(END, &status(504)) },
        |site| {
            site.chat(100, 1.0, 60.0, 0);
            site.publish_all((100..500).map(|lane| Message::text(lane, BEGIN)));
            site.run_until(END + 100.0);
            at_most("resumption", resumption(site, END), if site.has_batches { 17.0 } else { 28.0 });
        },
    );
}

#[test]
pub fn probes_follow_retry_after_for_up_to_a_minute() {
    const END: f64 = BEGIN + 600.0;
    for (asked, waited) in [(30, 30.0), (86_400, 60.0)] {
        let error = RequestError::Status { status: 429, retry_after: Some(Duration::from_secs(asked)) };
        simulate(
            BOTH_FORMS,
            || down_until(END, &error),
            |site| {
                site.chat(1000, 1.0, END, 0);
                site.run_until(END - 1.0);
                assert!(site.is_reported());
                site.run_until(END + 100.0);
                site.expect_good_texts_done();
                let first_attempts = if site.has_batches { 0 } else { site.messages.len() };
                let most = first_attempts as f64 + 600.0 / waited + 1.0;
                at_most("requests", site.requests_between(BEGIN + 10.0, END) as f64, most);
                at_most("resumption", resumption(site, END), waited + 32.0);
            },
        );
    }
}

#[test]
pub fn the_only_node_that_the_proxy_allows_gets_the_queue() {
    let server = || Server { gate: Box::new(|arrival| (arrival.node != 2).then(|| status(403))), ..Server::default() };
    for senders in [1, 50] {
        simulate_on(&[3], BOTH_FORMS, server, |site| {
            site.publish_all((0..50).map(|number| Message::text(number % senders, 1.0)));
            site.run_until(200.0);
            site.expect_good_texts_done();
            at_most("delay", site.longest_delay(), if site.has_batches { 26.0 } else { 120.0 });
            assert!(!site.is_reported());
        });
    }
}

#[test]
fn one_broken_instance_of_three_parks_nothing_and_delays_little() {
    let gate = |arrival: &mut server::Arrival<'_>| arrival.random.random_ratio(1, 3).then(|| status(502));
    simulate(
        BOTH_FORMS,
        || Server { gate: Box::new(gate), ..Server::concurrent(0.1) },
        |site| {
            site.chat(1000, if site.has_batches { 100.0 } else { 10.0 }, 30.0, 0);
            site.run_until(400.0);
            site.expect_good_texts_done();
            at_most("median delay", site.median_delay(), 1.0);
        },
    );
}

#[test]
fn a_rate_limit_carries_lists_of_more_texts_than_it_allows_requests() {
    let server = || {
        let mut window = (0, 0);
        let gate = move |arrival: &mut server::Arrival<'_>| {
            let second = arrival.secs as u64;
            window = (second, if window.0 == second { window.1 + 1 } else { 1 });
            (window.1 > 10).then_some(RequestError::Status { status: 429, retry_after: Some(Duration::from_secs(1)) })
        };
        Server { gate: Box::new(gate), per_text: 0.001, ..Server::default() }
    };
    simulate(BATCHES, server, |site| {
        site.chat(1000, 50.0, 60.0, 0);
        site.run_until(120.0);
        site.expect_good_texts_done();
        at_most("median delay", site.median_delay(), 1.0);
    });
}

/// The application still responds to an empty list. It either catches each exception, or lets it end the request.
#[test]
pub fn a_deployment_that_fails_every_text_is_critical_and_its_rollback_resumes_the_chats() {
    const END: f64 = BEGIN + 120.0;
    for (senders, rate) in [(8, 1.0), (20, 2.0), (200, 10.0)] {
        for catches in [true, false] {
            println!("{senders} senders, catches: {catches}");
            simulate(BOTH_FORMS, Server::default, |site| {
                site.chat(senders, rate, END - 30.0, 0);
                site.run_until(BEGIN);
                (site.server.fails_all, site.server.throws_always) = (catches, !catches);
                for secs in (BEGIN as u32 + 20..=END as u32).step_by(5) {
                    site.run_until(secs.into());
                    assert!(site.is_reported(), "not reported at {secs} s");
                }
                (site.server.fails_all, site.server.throws_always) = (false, false);
                site.run_until(END + 60.0);
                site.expect_good_texts_done();
                at_most("resumption", resumption(site, END), 5.0);
                assert!(!site.is_reported());
            });
        }
    }
}

#[test]
pub fn a_restart_of_half_a_second_is_not_reported() {
    simulate(
        BOTH_FORMS,
        || down_until(BEGIN + 0.5, &status(502)),
        |site| {
            site.chat(100, 50.0, BEGIN + 3.0, 0);
            for tenths in 0..30 {
                site.run_until(BEGIN + f64::from(tenths) / 10.0);
                assert!(!site.is_reported(), "reported after {tenths} tenths of a second");
            }
        },
    );
}
