//! Lanes whose messages expire in an outage, and outages in which no attempt ends.

use super::*;

const TYPIST: LaneId = 77;
const INDICATOR_LIFETIME: Millis = 3000;

/// All workers crash for 35 s, while one user sends typing indicators. Those have all expired afterwards.
fn type_during_outage(world: &mut World) {
    for _ in 0..35 {
        world.send_for(INDICATOR_LIFETIME, TYPIST, Acknowledge);
        world.run(1, 0.0, |_, _, _| Some(Crash));
    }
    world.run(4, 0.0, |_, _, _| Some(Crash));
    assert!(world.open.is_empty());
    assert!(world.scheduler.delayed_lanes(None).eq([TYPIST]) && world.scheduler.wait_end(TYPIST).is_some());
}

#[test]
fn a_text_does_not_wait_for_the_failures_of_expired_messages() {
    for mut world in worlds(1).chain(worlds(3)) {
        type_during_outage(&mut world);
        world.send(TYPIST, Acknowledge);
        assert_recovers(&mut world, 1);
    }
}

#[test]
fn another_users_success_ends_the_wait_of_an_empty_lane() {
    for mut world in worlds(1).chain(worlds(3)) {
        type_during_outage(&mut world);
        world.send(1, Acknowledge);
        assert_recovers(&mut world, 1);
        assert_eq!(world.scheduler.wait_end(TYPIST), None);
    }
}

/// The crashes in half an hour, while two accounts send good messages and bad ones of any lifetime.
fn crashes_by_two_accounts(mut world: World, good_share: f64, rate: f64) -> usize {
    for _ in 0..1800 {
        let user = BAD_USER + world.rng.random_range(0..2);
        if world.rng.random_bool(good_share) {
            world.send(user, Acknowledge);
        } else {
            let lifetime = 1000 << world.rng.random_range(0..6);
            world.send_for(lifetime, user, Crash);
        }
        world.run_well(1, rate);
    }
    world.crashes
}

#[test]
fn the_early_attempts_hardly_add_to_the_crashes_that_two_accounts_can_cause() {
    for is_ordered in [true, false] {
        for (good_share, rate) in [(0.0, 0.0), (0.0, 2.0), (0.3, 0.0), (0.3, 2.0)] {
            let [without, with] = [false, true].map(|is_judging| {
                let crashes = worlds(3).map(|mut world| {
                    world.scheduler.settings.is_ordered = is_ordered;
                    world.scheduler.judgement.take_if(|_| !is_judging);
                    crashes_by_two_accounts(world, good_share, rate)
                });
                crashes.sum::<usize>()
            });
            println!("{without} and {with} crashes; ordered: {is_ordered}, good: {good_share}, rate: {rate}");
            assert!(2 * with <= 3 * without);
        }
    }
}

#[test]
fn hours_without_a_worker_do_not_count_toward_parking() {
    for mut world in worlds(1) {
        let place = world.send(1, Acknowledge);
        world.run(1, 0.0, |_, _, _| Some(Crash));
        world.now += 5 * 3_600_000;
        world.run(2400, 0.0, |_, _, _| Some(Refuse));
        assert!(world.parked().is_empty());
        world.run(300, 0.0, |_, _, _| Some(Refuse));
        assert_eq!(world.parked(), [place]);
    }
}

#[test]
fn the_time_in_which_a_reader_holds_everything_does_not_count_toward_parking() {
    let mut scheduler = Scheduler::default();
    scheduler.begin_judging();
    scheduler.settings.fixed_window = 8.try_into().ok();
    scheduler.join(SessionId(1));
    scheduler.add(1, 100);
    let mut is_parked_after = |now| {
        while scheduler.end_wait(now) {}
        let (reader, place) = scheduler.next(now, true, |_, _| true).unwrap();
        scheduler.finish(reader, place, Attempt::Failed(FailureReason::HttpStatus(502)), now);
        scheduler.parked(place).is_some()
    };
    let day = 86_400_000;
    assert!(!is_parked_after(0));
    assert_eq!((0..).find(|minutes| is_parked_after(day + minutes * 60_000)), Some(58));
}
