//! Lists that time out although the backend responds to probes.

use super::site::{REQUESTS_MAX, TIMEOUT};
use super::*;

const MEMBERS: u64 = 40;
/// The lanes of the room come after all others.
const FIRST_MEMBER: u64 = 10_000;
/// The room's messages are published then.
const BEGIN: f64 = 10.2;
const SMALL_BURST: u64 = 40;
const LARGE_BURST: u64 = 2000;
const TIMEOUT_SECS: f64 = TIMEOUT.as_secs_f64();

#[derive(Debug, Clone, Copy)]
enum Place {
    Front,
    Middle,
    End,
    Spread,
}

const PLACES: [Place; 4] = [Place::Front, Place::Middle, Place::End, Place::Spread];

/// One message for each member, of which some hang, beside healthy texts and pushes of other lanes.
#[derive(Debug, Clone, Copy)]
struct Room {
    kind: Kind,
    hanging: u64,
    place: Place,
    /// The size of an earlier burst, which has lengthened the lists.
    burst: u64,
}

impl Room {
    fn hangs(&self, member: u64) -> bool {
        let healthy = MEMBERS - self.hanging;
        match self.place {
            Place::Front => member < self.hanging,
            Place::Middle => (healthy / 2..healthy / 2 + self.hanging).contains(&member),
            Place::End => member >= healthy,
            Place::Spread => member * self.hanging % MEMBERS < self.hanging,
        }
    }

    fn publish(&self, site: &mut Site, until_secs: u64) {
        let message = |kind, lane, at_secs| Message { kind, ..Message::text(lane, at_secs) };
        site.publish_all((0..self.burst).map(|lane| message(self.kind, 1000 + lane, 0.0)));
        site.publish_all((0..MEMBERS).map(|member| Message {
            harm: self.hangs(member).then_some(Harm::Hangs),
            ..message(self.kind, FIRST_MEMBER + member, BEGIN)
        }));
        for kind in [Kind::Text, Kind::Push] {
            site.publish_all((22..2 * until_secs).map(|lane| message(kind, lane, lane as f64 / 2.0)));
        }
    }
}

impl Site {
    fn healthy_members(&self) -> impl Iterator<Item = &Message> {
        self.messages.iter().filter(|message| message.lane >= FIRST_MEMBER && message.harm.is_none())
    }

    fn longest_delay_in_room(&self) -> f64 {
        self.healthy_members().map(Message::delay).fold(0.0, f64::max)
    }

    /// Whether `ciqadamq status` has a problem. The queue itself names a message after its second failure.
    fn has_problem(&mut self) -> bool {
        let is_named = |message: &Message| message.end.is_none() && message.failure.is_some_and(|last| last.count > 1);
        let is_failing = self.messages.iter().any(is_named);
        is_failing || self.is_critical()
    }

    /// The longest delay outside the room, among the messages that are published so long after it, or later.
    fn longest_fresh_delay(&self, kind: Kind, after_secs: f64) -> f64 {
        let is_late = |message: &&Message| message.at.as_secs_f64() >= BEGIN + after_secs;
        let fresh = self.messages.iter().filter(|message| message.kind == kind && message.lane < FIRST_MEMBER);
        fresh.filter(is_late).map(Message::delay).fold(0.0, f64::max)
    }
}

/// Runs the room with its hanging messages at each place, after each burst.
fn simulate_room(kind: Kind, hanging: u64, check: impl Fn(&Site)) {
    for place in PLACES {
        for burst in [SMALL_BURST, LARGE_BURST] {
            let room = Room { kind, hanging, place, burst };
            println!("{room:?}");
            simulate(BATCHES, Server::default, |site| {
                room.publish(site, 90 + 20 * hanging.min(12));
                site.run_until(600.0);
                check(site);
            });
        }
    }
}

#[track_caller]
fn expect_one_timeout_and_one_repeat(site: &Site) {
    at_most("the room", site.longest_delay_in_room(), TIMEOUT_SECS + 1.0);
    assert!(site.healthy_members().all(|message| message.times_handled <= 2));
    at_most("a fresh text", site.longest_fresh_delay(Kind::Text, 0.0), 0.2);
    at_most("a fresh push", site.longest_fresh_delay(Kind::Push, 0.0), 1.0);
}

#[test]
fn a_message_that_hangs_costs_the_others_in_its_list_one_timeout_and_one_repeat() {
    for kind in [Kind::Text, Kind::Push] {
        simulate_room(kind, 1, expect_one_timeout_and_one_repeat);
    }
}

/// Each retry takes another worker for good, so the site lasts only for a minute.
#[test]
pub fn the_others_in_a_list_need_no_worker_to_be_killed() {
    for kind in [Kind::Text, Kind::Push] {
        for place in PLACES {
            simulate(
                BATCHES,
                || Server { worker_timeout: 1000.0, ..Server::default() },
                |site| {
                    Room { kind, hanging: 1, place, burst: LARGE_BURST }.publish(site, 55);
                    site.run_until(60.0);
                    expect_one_timeout_and_one_repeat(site);
                },
            );
        }
    }
}

#[test]
fn a_push_service_that_hangs_is_reported_before_it_takes_the_last_worker() {
    let server = || Server { pushes_fail: Some((0.0, 1000.0)), worker_timeout: 1000.0, ..Server::default() };
    simulate(BATCHES, server, |site| {
        site.publish_all((0..30).map(|lane| Message { kind: Kind::Push, ..Message::text(lane, lane as f64) }));
        site.run_until(TIMEOUT_SECS + 5.0);
        assert!(site.is_critical());
    });
}

#[test]
fn a_text_that_hangs_is_tried_again_although_another_times_out_now_and_then() {
    simulate(
        BATCHES,
        || Server { workers: 80, ..Server::default() },
        |site| {
            let hanging =
                |lane: u64| Message { harm: Some(Harm::Hangs), ..Message::text(1000 + lane, 48.0 * lane as f64) };
            site.publish_all((0..20).map(hanging));
            site.chat(200, 1.0, 900.0, 0);
            site.run_until(900.0);
            let failures = site.messages[0].failure.map_or(0, |failure| failure.count);
            assert!(failures > 3, "the first text has failed {failures} times");
        },
    );
}

#[test]
fn one_message_that_hangs_is_no_stall() {
    for kind in [Kind::Text, Kind::Push] {
        simulate(BATCHES, Server::default, |site| {
            Room { kind, hanging: 1, place: Place::Front, burst: LARGE_BURST }.publish(site, 0);
            for secs in 1..120 {
                site.run_until(secs.into());
                assert!(!site.is_critical(), "reported after {secs} s");
            }
        });
    }
}

#[test]
pub fn several_messages_that_hang_are_reported_until_the_queue_names_them() {
    for (kind, workers) in [(Kind::Text, 5), (Kind::Text, 80), (Kind::Push, 5)] {
        for (hanging, place) in [(3, Place::Front), (10, Place::Spread), (30, Place::End), (30, Place::Spread)] {
            let room = Room { kind, hanging, place, burst: LARGE_BURST };
            println!("{room:?}, {workers} workers");
            simulate(
                BATCHES,
                || Server { workers, ..Server::default() },
                |site| {
                    room.publish(site, 300);
                    let mut reported_at = 70.0;
                    for secs in (75..300).step_by(5).map(f64::from) {
                        site.run_until(secs);
                        if site.has_problem() {
                            reported_at = secs;
                        }
                        // After a handover, the next node must see the timeouts for itself.
                        let has_moved = site.calls.iter().any(|call| call.node == 2);
                        let silence_max = if has_moved { 3.0 * TIMEOUT_SECS } else { 0.0 };
                        assert!(secs - reported_at <= silence_max, "not reported after {secs} s");
                    }
                    site.publish(Message { kind, ..Message::text(0, 1200.0) });
                    site.run_until(1300.0);
                    assert!(site.has_problem() && !site.is_critical());
                },
            );
        }
    }
}

#[test]
fn a_stall_that_passes_leaves_no_report() {
    for stall_secs in [20.0, 40.0, 70.0] {
        simulate(
            BATCHES,
            || Server { per_text: 0.05, ..Server::concurrent(0.002) },
            |site| {
                site.chat(400, 20.0, 150.0, 0);
                site.run_until(10.0);
                site.server.per_text = 1000.0;
                site.run_until(10.0 + stall_secs);
                site.server.per_text = 0.05;
                for secs in 20..60 {
                    site.run_until(10.0 + stall_secs + f64::from(secs));
                    assert!(!site.has_problem(), "reported {secs} s after a stall of {stall_secs} s");
                }
            },
        );
    }
}

#[test]
fn texts_that_hang_do_not_delay_the_recovery_from_an_outage() {
    for (hanging, workers) in [(1, 5), (6, 80), (20, 80)] {
        for end in [54.0, 61.0] {
            println!("{hanging} hang, {workers} workers, until {end} s");
            simulate(
                BOTH_FORMS,
                || Server { workers, ..Server::default() },
                |site| {
                    let hangs = |lane| Message { harm: Some(Harm::Hangs), ..Message::text(FIRST_MEMBER + lane, 2.0) };
                    site.publish_all((0..hanging).map(hangs));
                    site.publish_all((80..480).map(|number| Message::text(number % 20, number as f64 / 4.0)));
                    site.run_until(42.0);
                    site.server.fails_all = true;
                    site.run_until(end);
                    site.server.fails_all = false;
                    site.run_until(200.0);
                    // A lane's own wait is as long as its failures have lasted, at most.
                    let own_wait = 2.0 * (end - 42.0) + 2.0;
                    // The first attempts that have found no request in the first round take all that are left.
                    let second_round = if hanging > u64::from(REQUESTS_MAX) { TIMEOUT_SECS } else { 0.0 };
                    at_most("delay", site.longest_delay(), own_wait + second_round);
                },
            );
        }
    }
}

#[test]
fn many_pushes_that_hang_delay_no_text_and_only_their_first_attempts_delay_a_push() {
    for hanging in [3, 10, 30] {
        simulate_room(Kind::Push, hanging, |site| {
            at_most("a fresh text", site.longest_fresh_delay(Kind::Text, 0.0), 0.2);
            at_most("a fresh push", site.longest_fresh_delay(Kind::Push, 0.0), 2.25 * TIMEOUT_SECS);
            at_most("a later push", site.longest_fresh_delay(Kind::Push, 2.5 * TIMEOUT_SECS), 4.0);
            at_most("the room", site.longest_delay_in_room(), hanging as f64 * TIMEOUT_SECS + 5.0);
            assert!(site.healthy_members().all(|message| message.times_handled <= 2));
        });
    }
}

/// The first attempts go in several lists at once, which take all workers if enough of them hang.
#[test]
fn the_retries_of_many_texts_that_hang_leave_workers_to_the_others() {
    for hanging in [3, 10, 30] {
        simulate_room(Kind::Text, hanging, |site| {
            // A fresh text can share a list with one that hangs, and then waits as the room does.
            let room_max = (1.5 * hanging as f64 + 1.0) * TIMEOUT_SECS;
            let (longest, calm_after) = if hanging < 5 { (0.2, 0.0) } else { (room_max, 240.0) };
            at_most("a fresh text", site.longest_fresh_delay(Kind::Text, 0.0), longest);
            at_most("a later text", site.longest_fresh_delay(Kind::Text, calm_after), 0.2);
            at_most("a later push", site.longest_fresh_delay(Kind::Push, calm_after), 0.2);
            at_most("the room", site.longest_delay_in_room(), room_max);
        });
    }
}

#[test]
pub fn the_items_of_full_lists_that_have_timed_out_get_more_and_more_requests() {
    simulate(
        BATCHES,
        || Server::concurrent(0.1),
        |site| {
            site.publish_all((0..6000).map(|lane| Message::text(lane, 0.0)));
            site.run_until(10.0);
            site.server.per_text = 1000.0;
            site.publish_all((0..1600).map(|lane| Message::text(lane, 10.0)));
            site.run_until(20.0);
            site.server.per_text = 0.0001;
            site.run_until(100.0);
            at_most("delay", site.longest_delay(), 3.0 * TIMEOUT_SECS);
        },
    );
}

#[test]
fn a_provider_that_hangs_is_reported_until_it_recovers() {
    for rate in [0.5, 5.0] {
        simulate(
            BATCHES,
            || Server { pushes_fail: Some((10.0, 1000.0)), ..Server::default() },
            |site| {
                site.chat(200, rate, 400.0, 1);
                for secs in 1..=300 {
                    site.run_until(secs.into());
                    let is_stalled = site.is_critical();
                    assert!(is_stalled || secs < 80, "not reported after {secs} s");
                    assert!(!is_stalled || secs > 25, "reported after {secs} s");
                }
                site.server.pushes_fail = None;
                site.run_until(320.0);
                assert!(!site.is_critical());
            },
        );
    }
}

#[test]
pub fn one_of_forty_texts_that_hangs_delays_at_most_a_quarter_of_the_others() {
    for place in PLACES {
        // The other texts keep about eight requests open.
        for other_rate in [0.1, 40.0] {
            simulate(
                BATCHES,
                || Server::concurrent(0.2),
                |site| {
                    Room { kind: Kind::Text, hanging: 1, place, burst: LARGE_BURST }.publish(site, 0);
                    site.chat(200, other_rate, BEGIN + 1.0, 0);
                    site.run_until(BEGIN + 2.0 * TIMEOUT_SECS);
                    let delayed = site.healthy_members().filter(|text| text.delay() > 1.0).count();
                    at_most("delayed texts", delayed as f64, (MEMBERS - 1) as f64 / 4.0);
                },
            );
        }
    }
}

#[test]
pub fn ten_of_forty_texts_that_hang_cost_the_others_less_than_a_timeout_each() {
    for workers in [5, 80] {
        for place in PLACES {
            simulate(
                BATCHES,
                || Server { workers, ..Server::default() },
                |site| {
                    Room { kind: Kind::Text, hanging: 10, place, burst: LARGE_BURST }.publish(site, 200);
                    site.run_until(400.0);
                    at_most("the room", site.longest_delay_in_room(), 7.5 * TIMEOUT_SECS);
                    at_most("a fresh text", site.longest_fresh_delay(Kind::Text, 0.0), 2.0 * TIMEOUT_SECS);
                },
            );
        }
    }
}

#[test]
pub fn a_text_that_has_timed_out_once_does_not_wait_behind_those_that_always_hang() {
    simulate_on(
        &[1],
        BOTH_FORMS,
        || Server::concurrent(0.002),
        |site| {
            let hangs = |lane| Message { harm: Some(Harm::Hangs), ..Message::text(FIRST_MEMBER + lane, 0.0) };
            site.publish_all((0..20).map(hangs));
            site.chat(200, 1.0, 1100.0, 0);
            let unlucky = site.publish(Message { harm: Some(Harm::Hangs), ..Message::text(5000, 1000.0) });
            site.run_until(1001.0);
            site.messages[unlucky].harm = None;
            site.run_until(1200.0);
            at_most("delay", site.messages[unlucky].delay(), 2.0 * TIMEOUT_SECS + 2.0);
        },
    );
}
