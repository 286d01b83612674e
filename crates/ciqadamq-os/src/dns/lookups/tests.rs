use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;

const STEP: Duration = Duration::from_millis(50);

fn address(number: u8) -> SocketAddr {
    ([127, 0, 0, number], 0).into()
}

fn resolved(now: Instant) -> Lookups {
    let mut lookups = Lookups::default();
    assert!(lookups.start(now));
    assert_eq!(lookups.wait_until(Security::Plain, Attempts::Repeated, now), None);
    lookups.finish(now, Response::Found(vec![address(1)]), now);
    lookups
}

#[test]
fn a_name_that_does_not_exist_keeps_its_addresses_only_for_tls() {
    let now = Instant::now();
    let mut lookups = resolved(now);
    assert!(lookups.start(now + STEP));
    lookups.finish(now + STEP, Response::Unknown("no such name".into()), now + STEP);
    assert_eq!(lookups.addresses(Security::Plain), Err("no such name"));
    assert_eq!(lookups.addresses(Security::Tls), Ok(&[address(1)][..]));
}

#[test]
fn old_addresses_are_taken_later_than_recent_ones() {
    let start = Instant::now();
    for (age, patience) in [(MONITOR_EVERY, PATIENCE), (Duration::from_secs(3600), SLOW)] {
        let mut lookups = resolved(start);
        let now = start + age;
        assert!(lookups.start(now));
        assert_eq!(lookups.wait_until(Security::Plain, Attempts::Repeated, now), Some(now + patience));
    }
}

#[test]
fn a_single_attempt_waits_for_the_new_address_unless_the_dns_has_just_been_slow() {
    let start = Instant::now();
    let mut lookups = resolved(start);
    let mut now = start + MONITOR_EVERY;
    for (patience, took) in [(SLOW, 2 * PATIENCE), (SLOW, 5 * SLOW), (PATIENCE, STEP), (SLOW, STEP)] {
        assert!(lookups.start(now));
        assert_eq!(lookups.wait_until(Security::Plain, Attempts::One, now), Some(now + patience));
        lookups.finish(now, Response::Found(vec![address(2)]), now + took);
        now += MONITOR_EVERY;
    }
}

#[derive(Debug, Clone, Copy)]
enum Dns {
    Prompt,
    LosesOnePacket,
    FirstServerSilent,
    PublicServerStandsIn,
    AllServersSilent,
    Refusing,
}

/// The name gets a new address in each phase, and a connection asks for it at each step.
#[test]
fn a_name_follows_a_changing_dns_and_never_holds_a_connection_up() {
    const KINDS: [Dns; 6] = [
        Dns::Prompt,
        Dns::LosesOnePacket,
        Dns::FirstServerSilent,
        Dns::PublicServerStandsIn,
        Dns::AllServersSilent,
        Dns::Refusing,
    ];
    let secs = Duration::from_secs;
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut now = Instant::now();
        let mut lookups = resolved(now);
        let mut pending = Vec::new();
        let mut last = address(1);
        for phase in 2..14 {
            let dns = KINDS[random.random_range(0..KINDS.len())];
            let context = format!("seed {seed}, phase {phase}, {dns:?}");
            let began = now;
            let mut loss = Some(began + secs(5));
            for _ in 0..random.random_range(10..1200) {
                now += STEP;
                for (started, _, response) in pending.extract_if(.., |(_, end, _)| *end <= now) {
                    lookups.finish(started, response, now);
                }
                if lookups.start(now) {
                    let found = Response::Found(vec![address(phase)]);
                    let (time, response) = match dns {
                        Dns::LosesOnePacket if loss.take_if(|at| *at <= now).is_some() => (secs(5), found),
                        Dns::Prompt | Dns::LosesOnePacket => (STEP, found),
                        Dns::FirstServerSilent => (secs(5), found),
                        Dns::PublicServerStandsIn => (secs(5), Response::Unknown("no such name".into())),
                        Dns::AllServersSilent => (secs(random.random_range(20..30)), Response::Failed("late".into())),
                        Dns::Refusing => (STEP, Response::Failed("refused".into())),
                    };
                    pending.push((now, now + time, response));
                }
                assert!(pending.len() <= RUNNING_MAX, "{context}");
                assert!(
                    lookups
                        .wait_until(Security::Plain, Attempts::Repeated, now)
                        .is_some_and(|end| end <= now + PATIENCE),
                    "{context}"
                );
                let current = lookups.addresses(Security::Plain).expect(&context)[0];
                assert!(current >= last, "{context}: a late response has replaced a newer one");
                last = current;

                let age = now - began;
                let is_reported = lookups.fault(now).is_some();
                match dns {
                    Dns::Prompt | Dns::LosesOnePacket => {
                        assert!(age < secs(2) || current == address(phase) && !is_reported, "{context}");
                    }
                    Dns::FirstServerSilent => {
                        assert!(age < secs(7) || current == address(phase) && is_reported, "{context}");
                    }
                    Dns::PublicServerStandsIn | Dns::AllServersSilent | Dns::Refusing => {
                        assert!(age < secs(5) || is_reported, "{context}")
                    }
                }
            }
        }
    }
}
