//! Texts that make the application throw, crash or hang.

use super::queue::PARK_AFTER;
use super::*;

const BAD_LANE: u64 = 1_000_000;

fn publish_bad(site: &mut Site, harm: Harm, accounts: u64, at: f64) {
    for account in 0..accounts {
        site.publish(Message { harm: Some(harm), ..Message::text(BAD_LANE + account, at + account as f64 / 10.0) });
    }
}

#[track_caller]
fn expect_bad_texts_parked(site: &Site) {
    for text in site.messages.iter().filter(|text| text.harm.is_some()) {
        assert_eq!(text.end, Some(End::Parked), "{text:?}");
    }
}

#[test]
fn bad_texts_are_parked_and_the_others_get_through() {
    for harm in [Harm::Throws, Harm::Crashes, Harm::Hangs] {
        for (workers, accounts) in [(1, 1), (1, 3), (5, 1), (5, 3)] {
            for is_busy in [false, true] {
                println!("{harm:?} from {accounts} accounts, {workers} workers, busy: {is_busy}");
                simulate(
                    BOTH_FORMS,
                    || Server { workers, ..Server::default() },
                    |site| {
                        let hour = PARK_AFTER.as_secs_f64();
                        site.chat(200, if is_busy { 0.3 } else { 0.002 }, hour, 0);
                        publish_bad(site, harm, accounts, 20.0);
                        site.run_until(hour + 1500.0);
                        expect_bad_texts_parked(site);
                        site.expect_good_texts_done();
                        let stops_all = harm == Harm::Crashes || harm == Harm::Hangs && accounts as usize >= workers;
                        if stops_all {
                            at_most("median delay", site.median_delay(), 90.0);
                        } else {
                            at_most("delay", site.longest_delay(), if harm == Harm::Throws { 4.0 } else { 30.0 });
                        }
                    },
                );
            }
        }
    }
}

#[test]
pub fn a_text_that_crashes_a_slowly_starting_application_is_parked_despite_the_handovers() {
    simulate(
        BOTH_FORMS,
        || Server { restart: 15.0, ..Server::default() },
        |site| {
            site.chat(200, 0.3, 300.0, 0);
            publish_bad(site, Harm::Crashes, 1, 25.0);
            site.run_until(PARK_AFTER.as_secs_f64() + 600.0);
            expect_bad_texts_parked(site);
            site.expect_good_texts_done();
            at_most("crashes", site.crashes as f64, 200.0);
        },
    );
}

#[test]
pub fn a_first_retry_does_not_wait_behind_forty_senders_whose_requests_hang() {
    simulate(
        BOTH_FORMS,
        || Server::concurrent(0.002),
        |site| {
            publish_bad(site, Harm::Hangs, 40, 5.0);
            let once = |number| Message {
                harm: Some(Harm::ThrowsOnce),
                ..Message::text(number, 200.0 + 37.0 * number as f64)
            };
            let unlucky: Vec<_> = (0..8).map(|number| site.publish(once(number))).collect();
            site.run_until(600.0);
            for &number in &unlucky {
                // Until the first text is done, the backend counts as down, and that retry waits for a probe's pause.
                at_most("delay", site.messages[number].delay(), if number == unlucky[0] { 4.0 } else { 1.5 });
            }
        },
    );
}

#[test]
pub fn a_good_text_does_not_wait_between_runs_of_bad_ones() {
    for harm in [Harm::Throws, Harm::Refused(413), Harm::Refused(429), Harm::Refused(503)] {
        simulate(BOTH_FORMS, Server::default, |site| {
            let text = |lane| Message { harm: (lane != 150).then_some(harm), ..Message::text(BAD_LANE + lane, 5.0) };
            site.publish_all((0..300).map(text));
            site.chat(200, 0.2, 120.0, 0);
            site.run_until(140.0);
            at_most("delay", site.longest_delay(), if site.has_batches { 3.0 } else { 1.0 });
        });
    }
}

#[test]
pub fn without_batches_an_application_that_fails_every_second_text_keeps_its_requests() {
    for status in [500, 502, 503] {
        simulate(
            NO_BATCHES,
            || Server { per_text: 0.2, ..Server::concurrent(0.002) },
            |site| {
                let harm = |lane| (lane % 2 == 0).then_some(Harm::Refused(status));
                site.publish_all((0..400).map(|lane| Message { harm: harm(lane), ..Message::text(lane, 0.0) }));
                site.run_until(100.0);
                at_most("delay", site.longest_delay(), 3.5);
            },
        );
    }
}

#[test]
fn one_bad_text_causes_no_handover() {
    simulate_on(&[3], BOTH_FORMS, Server::default, |site| {
        publish_bad(site, Harm::Throws, 1, 5.0);
        site.run_until(300.0);
        assert!(site.calls.len() > 10 && site.calls.iter().all(|call| call.node == 0));
    });
}

#[test]
fn three_bad_texts_on_a_quiet_site_are_not_critical() {
    for harm in [Harm::Throws, Harm::Refused(403), Harm::Refused(502), Harm::Hangs] {
        println!("{harm:?}");
        simulate(BOTH_FORMS, Server::default, |site| {
            publish_bad(site, harm, 3, 5.0);
            for secs in 1..300 {
                site.run_until(secs.into());
                assert!(!site.is_critical(), "critical after {secs} s");
            }
        });
    }
}

#[test]
pub fn the_retries_of_many_bad_texts_are_not_critical_once_a_good_one_is_done() {
    simulate(BOTH_FORMS, Server::default, |site| {
        publish_bad(site, Harm::Throws, 20, 5.0);
        site.publish(Message::text(0, 20.0));
        for secs in 21..300 {
            site.run_until(secs.into());
            assert!(!site.is_critical(), "critical after {secs} s");
        }
    });
}

#[test]
fn the_successes_of_others_do_not_end_the_waits_of_a_bad_text() {
    simulate(BOTH_FORMS, Server::default, |site| {
        publish_bad(site, Harm::Throws, 1, 5.0);
        site.chat(200, 5.0, 120.0, 0);
        site.run_until(120.0);
        at_most("failures", site.messages[0].failure.unwrap().count.into(), 12.0);
    });
}

#[test]
pub fn three_texts_that_hang_the_only_worker_leave_it_some_time_for_the_others() {
    simulate(
        BOTH_FORMS,
        || Server { workers: 1, ..Server::default() },
        |site| {
            publish_bad(site, Harm::Hangs, 3, 0.0);
            site.publish_all((1..6).map(|lane| Message::text(lane, 500.0 * lane as f64)));
            site.run_until(3000.0);
            at_most("median delay", site.median_delay(), 90.0);
        },
    );
}
