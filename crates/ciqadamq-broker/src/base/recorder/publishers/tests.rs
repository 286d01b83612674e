use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;

fn subject(userid: &str) -> Subject<'_> {
    Subject { username: "login", userid, client_id: "phone", superuser: false, admin: false }
}

fn merged(nodes: &mut [Publishers], now: Millis) -> PublisherSample {
    nodes.iter_mut().map(|node| node.sample(now)).fold(PublisherSample::default(), PublisherSample::merge)
}

#[test]
fn a_topic_is_cut_and_loses_the_publishers_names() {
    assert_eq!(template("a/ann/login//phone/anna", &subject("ann")), "a/{userid}/{username}//{clientid}/anna");
    for long in ["/".repeat(65_000), "\u{e4}".repeat(30_000), "ann/".repeat(16_000)] {
        assert!((120..=128).contains(&template(&long, &subject("ann")).len()));
    }
}

#[test]
fn a_small_site_is_counted_exactly() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = [(); 3].map(|()| Publishers::default());
        // The node, the userid, whether it was denied, and the time of each publish.
        let mut history = Vec::<(usize, String, bool, Millis)>::new();
        let mut now: Millis = 0;
        for _ in 0..300 {
            now += random.random_range(0..40_000);
            let node = random.random_range(0..nodes.len());
            let userid = format!("u{}", random.random_range(0..12));
            let is_denied = random.random_bool(0.3);
            nodes[node].note(&subject(&userid), is_denied.then_some("wrong"), now);
            history.push((node, userid, is_denied, now));
            history.retain(|(.., at)| now - at <= KEPT_FOR);

            let mut expected = BTreeMap::<_, bool>::new();
            for (_, userid, is_denied, _) in &history {
                *expected.entry(userid).or_default() |= is_denied;
            }
            let sample = merged(&mut nodes, now);
            assert_eq!(sample.userids(), expected.len(), "seed {seed}");
            assert_eq!(sample.denied_topics().len(), expected.values().filter(|is| **is).count(), "seed {seed}");

            if random.random_bool(0.02) {
                nodes.iter_mut().for_each(Publishers::forget_denials);
                assert_eq!(merged(&mut nodes, now).denied_topics().len(), 0, "seed {seed}");
                let denied: Vec<_> = history.iter().filter(|record| record.2).cloned().collect();
                history.retain(|record| !denied.iter().any(|other| (other.0, &other.1) == (record.0, &record.1)));
            }
        }
        let later = merged(&mut nodes, now + KEPT_FOR + 1);
        assert!(later.userids() == 0 && later.has_allowed_any(), "seed {seed}");
        assert_eq!(merged(&mut nodes, now + ALLOWED_KEPT_FOR + 1), PublisherSample::default());
    }
}

#[test]
fn a_large_site_gets_a_fair_sample_however_often_the_denied_users_publish() {
    for seed in 0..5 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = [(); 3].map(|()| Publishers::default());
        let percent = random.random_range(10..90_usize);
        for number in 0..20_000 {
            let userid = format!("u{number}");
            let is_denied = number < 200 * percent;
            for _ in 0..if is_denied { 4 } else { 1 } {
                // One node has most of the denied users.
                let node = if is_denied && random.random_bool(0.9) { 0 } else { random.random_range(0..3) };
                nodes[node].note(&subject(&userid), is_denied.then_some("wrong"), 0);
                assert!(nodes[node].by_hash.len() <= SAMPLE_MAX);
            }
        }
        let sample = merged(&mut nodes, 0);
        assert!(sample.is_full());
        assert!(sample.denied_topics().len().abs_diff(10 * percent) < 50, "seed {seed}");
    }
}
