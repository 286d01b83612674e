//! Members that are broken, and retries after a repair.

use super::*;
use crate::scheduler::conduct::{Conducts, Failure};

pub(super) fn names_of_broken(world: &World) -> Vec<&str> {
    world.scheduler.failing_members().filter(|member| member.is_broken).map(|member| member.client_id).collect()
}

pub(super) fn run_with_broken_first(world: &mut World, secs: Millis, rate: f64, verdict: world::Verdict) {
    world.workers.iter_mut().for_each(|worker| worker.attempts = 0);
    world.run(secs, rate, |_, worker, _| (worker == 0).then_some(verdict));
}

#[test]
fn a_broken_worker_of_three_gets_under_2_percent_and_is_named() {
    for verdict in [Refuse, Crash, Hang] {
        for rate in [5.0, 50.0] {
            for (number, mut world) in worlds(3).enumerate() {
                world.workers[0].changes_name = number % 2 == 1;
                run_with_broken_first(&mut world, 600, rate, verdict);
                let attempts: Vec<_> = world.workers.iter().map(|worker| worker.attempts).collect();
                assert!(attempts[0] * 50 < attempts.iter().sum(), "{verdict:?} at {rate}: {attempts:?}");
                assert_eq!(names_of_broken(&world).len(), 1);
            }
        }
    }
}

#[test]
fn a_repaired_worker_gets_its_share_again_also_on_a_quiet_site() {
    for (rate, secs) in [(50.0, 5), (0.2, 120)] {
        for mut world in worlds(3) {
            run_with_broken_first(&mut world, 300, rate, Refuse);
            assert_eq!(names_of_broken(&world), ["0"]);
            world.run_well(secs, rate);
            assert_eq!(world.scheduler.failing_members().count(), 0);
            world.workers[0].attempts = 0;
            world.run_well((300.0 / rate) as Millis, rate);
            assert!(world.workers[0].attempts > 60);
        }
    }
}

#[test]
fn a_worker_that_has_failed_briefly_soon_takes_over_from_one_that_then_hangs() {
    for mut world in worlds(2) {
        run_with_broken_first(&mut world, 8, 5.0, Refuse);
        assert_eq!(names_of_broken(&world), ["0"]);
        (100..200).for_each(|user| _ = world.send(user, Acknowledge));
        let before = world.workers[0].handled;
        world.run(6, 0.0, |_, worker, _| (worker == 1).then_some(Hang));
        assert!(world.workers[0].handled > before + 50 && names_of_broken(&world).is_empty());
    }
}

#[test]
fn a_worker_that_has_failed_for_long_works_again_within_seconds_if_the_others_are_busy() {
    for verdict in [Refuse, Crash] {
        for mut world in worlds(2) {
            // The retries of these messages fail on every worker.
            (0..20).for_each(|number| _ = world.send(BAD_USER + number, Refuse));
            run_with_broken_first(&mut world, 300, 2.0, verdict);
            assert_eq!(names_of_broken(&world), ["0"]);
            let before = world.workers[0].handled;
            world.run(4, 10.0, |_, worker, _| (worker == 1).then_some(Hang));
            assert!(world.workers[0].handled > before && names_of_broken(&world).is_empty(), "{verdict:?}");
        }
    }
}

#[test]
fn a_good_message_meets_a_broken_worker_only_once_beside_busy_healthy_ones() {
    for (number, mut world) in worlds(3).enumerate() {
        for worker in &mut world.workers[..2] {
            worker.changes_name = number % 2 == 1;
        }
        world.workers[2].job = 3000;
        // Until their first crashes, the broken workers count as working.
        world.run(120, 0.3, |_, worker, _| (worker < 2).then_some(Crash));
        for _ in 0..300 {
            world.run(1, 0.3, |_, worker, _| (worker < 2).then_some(Crash));
            let failures = world.scheduler.failed(FailedState::Failing, 0).map(|(_, failure)| failure.count);
            assert!(failures.max() <= Some(1));
        }
    }
}

#[test]
fn bad_messages_do_not_keep_a_repaired_worker_throttled() {
    for mut world in worlds(3) {
        (0..20).for_each(|number| _ = world.send(BAD_USER + number, Refuse));
        run_with_broken_first(&mut world, 300, 2.0, Refuse);
        world.run_well(25, 2.0);
        assert_eq!(names_of_broken(&world), [""; 0]);
    }
}

#[test]
fn a_worker_that_restarts_beside_a_crashing_one_is_never_named_for_it() {
    let mut conducts = Conducts::default();
    let names = |conducts: &Conducts| conducts.failing().map(|member| member.client_id.to_owned()).collect::<Vec<_>>();
    conducts.arrive(SessionId(1), "crashing");
    conducts.note_failure(SessionId(1), Failure { reason: FailureReason::Disconnected, is_retry: false, at: 0 }, false);
    conducts.depart(SessionId(1), true);

    conducts.arrive(SessionId(2), "healthy");
    assert_eq!(names(&conducts), ["crashing"]);
    conducts.arrive(SessionId(3), "crashing");
    conducts.note_success(SessionId(2), false, 1);
    assert_eq!(names(&conducts), ["crashing"]);
}

#[test]
fn no_worker_is_named_or_rests_after_a_short_total_outage() {
    for rate in [1.0, 3.0, 20.0] {
        for mut world in worlds(3) {
            world.run(7, rate, |_, _, _| Some(Refuse));
            for _ in 0..20 {
                world.run_well(1, 0.0);
                assert_eq!(names_of_broken(&world), [""; 0], "{rate} a second");
            }
            world.workers.iter_mut().for_each(|worker| worker.attempts = 0);
            (1..=3).for_each(|user| _ = world.send(user, Acknowledge));
            assert_recovers(&mut world, 1);
            assert!(world.workers.iter().all(|worker| worker.attempts == 1));
        }
    }
}

#[test]
fn a_throttled_worker_takes_over_at_once_when_the_others_leave() {
    for mut world in worlds(2) {
        run_with_broken_first(&mut world, 10, 20.0, Refuse);
        world.stop(1, Attempt::Excused);
        world.workers.pop();
        (1..=20).for_each(|user| _ = world.send(user, Acknowledge));
        assert_recovers(&mut world, 2);
    }
}

#[test]
fn no_worker_is_named_for_bad_messages_or_for_a_total_outage() {
    for verdict in [Refuse, Crash, Hang] {
        for mut world in worlds(3) {
            (0..5).for_each(|number| _ = world.send(BAD_USER + number, verdict));
            for _ in 0..1800 {
                world.run_well(1, 0.01);
                assert_eq!(names_of_broken(&world), [""; 0], "{verdict:?}");
            }
        }
        for mut world in worlds(3) {
            for _ in 0..300 {
                world.run(1, 5.0, |_, _, _| Some(verdict));
                assert_eq!(names_of_broken(&world), [""; 0], "{verdict:?}");
            }
        }
    }
}

#[test]
fn workers_that_fail_a_fifth_at_random_are_hardly_ever_throttled() {
    for mut world in worlds(3) {
        let throttled_secs = (0..300).filter(|_| {
            world.run(1, 20.0, |rng, _, _| rng.random_bool(0.2).then_some(Refuse));
            !names_of_broken(&world).is_empty()
        });
        // About one seed in 100 has eight failures in a row by chance.
        assert!(throttled_secs.count() <= 5);
    }
}

#[test]
fn the_timeouts_of_a_lone_worker_count_across_its_connections() {
    for mut world in worlds(1) {
        world.send(1, Acknowledge);
        world.run(200, 0.0, |_, _, _| Some(Hang));
        let timeouts: Vec<_> =
            world.scheduler.failing_members().map(|member| (member.client_id, member.streak.timeouts)).collect();
        assert_eq!(timeouts, [("0", 3)]);
    }
}

/// The time that three workers need for one message from each of 3,000 senders. They take 100 ms for all that they hold.
fn time_to_drain(seed: u64, refusing_secs: Millis) -> Millis {
    const ROUND: Millis = 100;
    let mut scheduler = Scheduler::default();
    scheduler.begin_judging();
    for member in (1..=3).map(SessionId) {
        scheduler.join(member);
        scheduler.introduce(member, &member.0.to_string());
    }
    (1..=3000).for_each(|place| scheduler.add(crate::types::mix(place + (seed << 32)), place));
    let repaired_at = refusing_secs * 1000;
    let mut now = 0;
    while scheduler.has_lanes() {
        while scheduler.end_wait(now) {}
        let held: Vec<_> = std::iter::from_fn(|| scheduler.next(now, true, |_, _| true)).collect();
        let is_repaired = now >= repaired_at;
        now += if is_repaired { ROUND } else { 2 };
        let attempt = if is_repaired { Attempt::Succeeded } else { Attempt::Failed(FailureReason::FailureCode(0x80)) };
        held.into_iter().for_each(|(member, place)| _ = scheduler.finish(member, place, attempt, now));
    }
    now - repaired_at
}

#[test]
fn a_queue_drains_after_failure_codes_within_twice_its_time_after_a_stop() {
    for seed in 0..3 {
        let after_stop = time_to_drain(seed, 0);
        for secs in [3, 10, 20, 45, 300] {
            let after_failures = time_to_drain(seed, secs);
            println!("seed {seed}: {after_failures} ms after {secs} s of failures, and {after_stop} ms after a stop");
            assert!(after_failures <= 2 * after_stop);
        }
    }
}

#[test]
fn a_workers_restart_after_many_failure_codes_costs_its_messages_a_short_wait() {
    for mut world in worlds(1) {
        world.send(1, Acknowledge);
        world.run(600, 0.0, |_, _, _| Some(Refuse));
        world.run(31, 0.0, |_, _, _| Some(Hang));
        world.stop(0, Attempt::Returned);
        assert_recovers(&mut world, 3);
    }
}
