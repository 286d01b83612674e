//! Lists that time out although the backend responds to probes.

use super::*;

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
