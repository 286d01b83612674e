//! A seeded model of a work queue on simulated time, with the default settings.

mod members;
mod outages;
mod trials;
mod world;

use rand::Rng as _;

use self::world::Verdict::{Acknowledge, Crash, Hang, Refuse};
use self::world::World;
use super::*;

const BAD_USER: LaneId = 99;

fn worlds(workers: usize) -> impl Iterator<Item = World> {
    let seeds = std::env::var("SIM_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    (0..seeds).map(move |seed| {
        let mut world = World::new(seed, workers, WorkSettings::default());
        world.run_well(10, 20.0);
        world
    })
}

#[track_caller]
fn assert_recovers(world: &mut World, secs: Millis) {
    world.run_well(secs, 0.0);
    assert_eq!((world.parked(), world.open.len()), (Vec::new(), 0));
}

#[test]
fn a_total_or_partial_outage_of_59_minutes_parks_nothing() {
    for (verdict, recovery_secs) in [(Refuse, 60), (Crash, 960), (Hang, 960)] {
        for last_user in [50, 15] {
            for mut world in worlds(3) {
                // A hung attempt fails a minute after it began.
                world.run(3530, 0.5, |_, _, user| (user <= last_user).then_some(verdict));
                assert!(world.scheduler.status().failing >= last_user as usize);
                assert_recovers(&mut world, recovery_secs);
            }
        }
    }
}

#[test]
fn random_failures_park_nothing() {
    for verdict in [Refuse, Crash] {
        for mut world in worlds(3) {
            world.run(4000, 0.5, |rng, _, _| rng.random_bool(0.3).then_some(verdict));
            assert_recovers(&mut world, 960);
        }
    }
}

#[test]
fn a_broken_worker_parks_nothing_and_delays_a_lane_only_briefly() {
    for (verdict, delay_max) in [(Refuse, 5000), (Crash, 8000), (Hang, 130_000)] {
        for (number, mut world) in worlds(2).chain(worlds(3)).enumerate() {
            world.workers[0].changes_name = number % 2 == 0;
            world.run(3700, 0.5, |_, worker, _| (worker == 0).then_some(verdict));
            assert!(world.delay_max < delay_max, "{verdict:?}: {}", world.delay_max);
            assert_recovers(&mut world, 70);
        }
    }
}

#[test]
fn rolling_deployments_park_nothing() {
    for mut world in worlds(3) {
        for worker in (0..3).cycle().take(200) {
            (1..=200).for_each(|user| _ = world.send(user, Acknowledge));
            world.run_well(1, 0.0);
            world.stop(worker, Attempt::Returned);
            assert!(world.scheduler.status().failing > 0);
            world.run_well(19, 1.0);
        }
        assert_recovers(&mut world, 5);
    }
}

#[test]
fn one_users_crashing_messages_delay_others_by_at_most_3_s() {
    for mut world in worlds(3) {
        let bad: Vec<_> = (0..1000).map(|_| world.send(BAD_USER, Crash)).collect();
        world.run_well(300, 50.0);
        world.run_well(4300, 2.0);
        assert!(world.delay_max <= 3000 && world.crashes < 20, "{} ms, {} crashes", world.delay_max, world.crashes);
        assert_eq!(world.parked(), bad[..1]);
    }
}

#[test]
fn exactly_the_bad_messages_are_parked_and_their_lanes_go_on() {
    for is_ordered in [true, false] {
        for mut world in worlds(1).chain(worlds(3)) {
            world.scheduler.settings.is_ordered = is_ordered;
            let bad = [(1, Refuse), (2, Crash), (3, Hang)].map(|(user, verdict)| world.send(user, verdict));
            world.run_well(3590, 0.5);
            assert!(world.parked().is_empty());
            assert_eq!(world.open.len() > 70, is_ordered, "only an ordered lane waits for its bad message");
            world.run_well(1200, 0.0);
            assert_eq!((world.parked(), world.open.len()), (bad.into(), 3));
            let reasons = bad.map(|place| world.scheduler.parked(place).unwrap().reason.as_str());
            assert_eq!(reasons, ["failure_code", "disconnected", "timeout"]);
        }
    }
}

#[test]
fn added_workers_share_a_backlog() {
    for mut world in worlds(1) {
        (0..3000).for_each(|number| _ = world.send(1 + number % 100, Acknowledge));
        world.run_well(2, 0.0);
        world.workers.resize_with(3, Default::default);
        assert_recovers(&mut world, 25);
        assert!(world.workers.iter().all(|worker| worker.handled > 900));
    }
}

#[test]
fn a_lost_node_and_a_paused_log_count_for_nothing() {
    for mut world in worlds(1) {
        world.send(1, Acknowledge);
        world.run(1, 0.0, |_, _, _| Some(Hang));
        world.now += 600_000;
        world.run_well(50, 0.0);
        assert_eq!(world.crashes, 0);
        world.stop(0, Attempt::Excused);
        assert_eq!(world.scheduler.status().failing, 0);
        assert_recovers(&mut world, 1);
    }
}

#[test]
fn a_success_after_three_returns_ends_all_waits() {
    for mut world in worlds(3) {
        let first = world.send(BAD_USER, Acknowledge);
        world.run(1500, 0.2, |_, _, _| Some(Crash));
        assert!(world.scheduler.retry(FailedState::Failing, first));
        assert_recovers(&mut world, 10);
    }
}

#[test]
fn the_first_success_after_an_outage_brings_the_waiting_lanes_back() {
    for mut world in worlds(3) {
        (1..=5).for_each(|user| _ = world.send(user, Acknowledge));
        world.run(200, 0.0, |_, _, _| Some(Crash));
        world.send(6, Acknowledge);
        assert_recovers(&mut world, 2);
    }
}

#[test]
fn crashing_messages_in_a_queue_without_order_delay_other_users_by_at_most_3_s() {
    for mut world in worlds(3) {
        world.scheduler.settings.is_ordered = false;
        (0..1000).for_each(|_| _ = world.send(BAD_USER, Crash));
        world.run_well(300, 50.0);
        assert!(world.delay_max <= 3000 && world.crashes < 20, "{} ms, {} crashes", world.delay_max, world.crashes);
    }
}

#[test]
fn bad_messages_of_a_shared_login_delay_its_good_ones_only_briefly() {
    for (verdict, count, secs) in [(Refuse, 12, 1), (Crash, 1, 12)] {
        for mut world in worlds(1).chain(worlds(3)) {
            world.scheduler.settings.is_ordered = false;
            (0..count).for_each(|_| _ = world.send(1, verdict));
            (0..20).for_each(|_| _ = world.send(1, Acknowledge));
            world.run_well(secs, 0.0);
            assert_eq!(world.open.len(), count, "{verdict:?}");
        }
    }
}

#[test]
fn a_shared_login_has_its_full_rate_soon_after_its_workers_restart() {
    for mut world in worlds(5) {
        world.scheduler.settings.is_ordered = false;
        (0..2000).for_each(|_| _ = world.send(1, Acknowledge));
        for _ in 0..2 {
            world.run_well(2, 0.0);
            (0..5).for_each(|worker| world.stop(worker, Attempt::Returned));
        }
        assert_recovers(&mut world, 11);
    }
}

#[test]
fn without_order_the_length_drops_a_refused_flood_first() {
    for mut world in worlds(3) {
        world.scheduler.settings.is_ordered = false;
        let flood = [(); 10].map(|()| world.send(BAD_USER, Refuse));
        world.run_well(1, 0.0);
        (0..3).for_each(|_| _ = world.send(1, Acknowledge));
        assert!(flood.contains(&world.scheduler.victim().unwrap()));
    }
}

#[test]
fn a_message_that_expires_in_an_outage_costs_its_sender_one_return() {
    for mut world in worlds(1) {
        let expiring = world.send(1, Acknowledge);
        world.run(60, 0.0, |_, _, _| Some(Crash));
        world.expire(expiring);
        world.send(1, Acknowledge);
        assert_recovers(&mut world, 1);
        assert!(!world.scheduler.lanes.has_failures(1));
        world.send(1, Acknowledge);
        world.run(1, 0.0, |_, _, _| Some(Crash));
        assert_recovers(&mut world, 8);
    }
}

#[test]
fn a_fixed_window_gives_half_to_failing_lanes() {
    let (mut scheduler, reader) = (Scheduler::default(), SessionId(1));
    scheduler.settings.fixed_window = 8.try_into().ok();
    scheduler.join(reader);
    let take = |scheduler: &mut Scheduler| {
        Vec::from_iter(std::iter::from_fn(|| Some(scheduler.next(0, true, |_, _| true)?.1)))
    };
    (1..=8).for_each(|lane| scheduler.add(lane, 100 + lane));
    for place in take(&mut scheduler) {
        scheduler.finish(reader, place, Attempt::Failed(FailureReason::Timeout), 0);
    }
    while scheduler.end_wait(1000) {}
    (11..=18).for_each(|lane| scheduler.add(lane, 100 + lane));
    let held = take(&mut scheduler);
    assert_eq!((held.iter().filter(|place| **place <= 108).count(), held.len()), (4, 8));
}
