//! Lists that time out although the backend responds to probes.

use super::site::TIMEOUT;
use super::*;

const MEMBERS: u64 = 40;

/// One message for each member. The one for `hanging` hangs its request.
fn room(site: &mut Site, kind: Kind, at_secs: f64, hanging: Option<u64>) {
    let harm = |lane| (hanging == Some(lane)).then_some(Harm::Hangs);
    site.publish_all((0..MEMBERS).map(|lane| Message { kind, harm: harm(lane), ..Message::text(lane, at_secs) }));
}

#[test]
fn a_message_that_hangs_costs_the_others_in_its_list_one_timeout_and_one_repeat() {
    for kind in [Kind::Text, Kind::Push] {
        for hanging in [0, 10, MEMBERS - 1] {
            simulate(BATCHES, Server::default, |site| {
                room(site, kind, 0.0, None);
                room(site, kind, 5.0, Some(hanging));
                room(site, kind, 7.0, None);
                for secs in 1..120 {
                    site.run_until(secs.into());
                    assert!(!site.is_stalled(kind));
                }
                let others: Vec<_> = site.messages.iter().filter(|message| message.lane != hanging).collect();
                let longest = others.iter().map(|message| message.delay()).fold(0.0, f64::max);
                at_most("delay", longest, TIMEOUT.as_secs_f64() + 2.0);
                assert!(others.iter().all(|message| message.times_handled <= 2));
            });
        }
    }
}

#[test]
fn a_provider_that_hangs_is_reported_from_the_second_timeout_until_it_recovers() {
    for rate in [0.5, 5.0] {
        simulate(
            BATCHES,
            || Server { pushes_fail: Some((10.0, 1000.0)), ..Server::default() },
            |site| {
                site.chat(200, rate, 400.0, 1);
                for secs in 1..=300 {
                    site.run_until(secs.into());
                    let is_stalled = site.is_stalled(Kind::Push);
                    assert!(is_stalled || secs < 50, "not reported after {secs} s");
                    assert!(!is_stalled || secs > 25, "reported after {secs} s");
                    assert!(!site.is_stalled(Kind::Text));
                }
                site.server.pushes_fail = None;
                site.run_until(320.0);
                assert!(!site.is_stalled(Kind::Push));
            },
        );
    }
}
