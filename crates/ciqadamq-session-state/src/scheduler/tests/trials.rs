//! Members that recover while the queue holds only retries.

use rand::seq::IndexedRandom as _;

use super::members::{names_of_broken, run_with_broken_first};
use super::*;
use crate::scheduler::trials::Trials;

#[test]
fn a_message_reaches_a_repaired_worker_when_the_other_begins_to_fail() {
    for earlier in [Refuse, Crash, Hang] {
        for later in [Refuse, Crash] {
            for mut world in worlds(2) {
                run_with_broken_first(&mut world, 300, 5.0, earlier);
                // The broken worker's latest trial has just ended, so the next first attempt is not due.
                while world.workers[0].holds_messages() || !world.open.is_empty() {
                    run_with_broken_first(&mut world, 1, 0.0, earlier);
                }
                assert_eq!(names_of_broken(&world), ["0"]);
                world.send(1, Acknowledge);
                world.run(6, 0.0, |_, worker, _| (worker == 1).then_some(later));
                assert!(world.open.is_empty() && names_of_broken(&world).is_empty(), "{earlier:?}, {later:?}");
            }
        }
    }
}

/// The seconds that four workers need for 1,200 messages, once all work. The first recovers `lead_secs` before the others.
fn secs_to_drain(mut world: World, senders: u64, outage_secs: Millis, lead_secs: Millis) -> usize {
    world.workers.iter_mut().for_each(|worker| worker.job = 60);
    (0..1200).for_each(|number| _ = world.send(100 + number % senders, Acknowledge));
    world.run(outage_secs, 0.0, |_, _, _| Some(Refuse));
    world.run(lead_secs, 0.0, |_, worker, _| (worker > 0).then_some(Refuse));
    let drained = (1..100).find(|_| {
        world.run_well(1, 0.0);
        world.open.is_empty()
    });
    assert_eq!(names_of_broken(&world), [""; 0]);
    drained.unwrap()
}

#[test]
fn workers_that_recover_one_after_another_all_drain_the_queue() {
    for senders in [20, 100, 1200] {
        for lead_secs in [1, 3, 8] {
            for (stopped, refusing) in worlds(4).zip(worlds(4)) {
                let after_stop = secs_to_drain(stopped, senders, 0, 0);
                let after_failures = secs_to_drain(refusing, senders, 10, lead_secs);
                assert!(after_failures <= 2 * after_stop, "{senders}: {after_failures} s against {after_stop} s");
            }
        }
    }
}

#[test]
fn a_worker_that_hangs_takes_only_one_retry_from_the_busy_ones() {
    for (number, mut world) in worlds(2).enumerate() {
        (100..400).for_each(|user| _ = world.send(user, Acknowledge));
        world.run(10, 0.0, |_, _, _| Some(Refuse));
        world.workers.iter_mut().for_each(|worker| worker.job = 1500);
        world.run_well(5, 0.0);
        world.workers.push(Default::default());
        world.workers[2].changes_name = number % 2 == 1;
        world.run(300, 0.0, |_, worker, _| (worker == 2).then_some(Hang));
        assert_eq!((world.workers[2].attempts, world.open.len()), (1, 0));
    }
}

#[test]
fn a_failed_trial_parks_no_message() {
    for verdict in [Refuse, Crash] {
        for mut world in worlds(3) {
            world.run(60, 5.0, |_, worker, _| (worker < 2).then_some(verdict));
            let places: Vec<_> = (100..120).map(|user| world.send(user, Acknowledge)).collect();
            world.run(5, 0.0, |_, worker, _| Some(if worker < 2 { verdict } else { Refuse }));
            world.workers[2].job = 3000;
            world.run(15, 0.0, |_, worker, _| (worker < 2).then_some(verdict));
            // The one worker that works is always busy, and any failure that counts now parks its message.
            world.scheduler.settings.park_after_secs = 1;
            world.run(150, 0.0, |_, worker, _| (worker < 2).then_some(verdict));
            assert!(places.iter().all(|place| !world.open.contains_key(place)), "{verdict:?}: {:?}", world.parked());
        }
    }
}

/// Each worker changes its conduct at random, with and without new messages. Then a random one is the only one that works.
#[test]
fn any_one_worker_that_works_drains_the_queue_whatever_the_verdicts_are() {
    for workers in 2..=4 {
        for mut world in worlds(workers) {
            for _ in 0..40 {
                for _ in 0..3 {
                    let verdicts = [None, None, Some(Refuse), Some(Crash)];
                    let conduct: Vec<_> = (0..workers).map(|_| *verdicts.choose(&mut world.rng).unwrap()).collect();
                    let secs = world.rng.random_range(1..8);
                    let rate = *[0.0, 1.0, 10.0].choose(&mut world.rng).unwrap();
                    world.run(secs, rate, |_, worker, _| conduct[worker]);
                }
                let healthy = world.rng.random_range(0..workers);
                world.send(1, Acknowledge);
                world.run(1200, 0.0, |_, worker, _| (worker != healthy).then_some(Refuse));
                assert_eq!((world.parked(), world.open.len()), (Vec::new(), 0), "worker {healthy} of {workers}");
                assert_eq!(world.scheduler.judgement.as_ref().unwrap().trials, Trials::default());
            }
        }
    }
}
