//! The state machine against a model of a proxy and its workers. All times are simulated seconds.

mod bad_texts;
mod hangs;
mod load;
mod message;
mod necessity;
mod outages;
mod queue;
mod rules;
mod server;
mod site;

use self::message::{End, Harm, Kind, Message};
use self::server::{Server, status};
use self::site::Site;

const BATCHES: &[bool] = &[true];
const NO_BATCHES: &[bool] = &[false];
const BOTH_FORMS: &[bool] = &[true, false];
const SEEDS: u64 = 3;

/// Runs a scenario with each seed, on one node and on three. `CIQADAMQ_MODEL_SEEDS` asks for more seeds.
fn simulate(forms: &[bool], server: impl Fn() -> Server, scenario: impl Fn(&mut Site)) {
    simulate_on(&[1, 3], forms, server, scenario);
}

fn simulate_on(sizes: &[usize], forms: &[bool], server: impl Fn() -> Server, scenario: impl Fn(&mut Site)) {
    let seeds = std::env::var("CIQADAMQ_MODEL_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    for &has_batches in forms {
        for seed in 0..seeds {
            let nodes = sizes[seed as usize % sizes.len()];
            println!("seed {seed}, {nodes} nodes, batches: {has_batches}");
            scenario(&mut Site::new(seed, has_batches, nodes, server()));
        }
    }
}

impl Site {
    fn good_texts(&self) -> impl Iterator<Item = &Message> {
        self.messages.iter().filter(|message| message.kind == Kind::Text && message.harm.is_none())
    }

    fn longest_delay(&self) -> f64 {
        self.good_texts().map(Message::delay).fold(0.0, f64::max)
    }

    fn median_delay(&self) -> f64 {
        let mut delays: Vec<_> = self.good_texts().map(Message::delay).collect();
        delays.sort_by(f64::total_cmp);
        delays[delays.len() / 2]
    }

    fn requests_between(&self, from: f64, to: f64) -> usize {
        self.sent.iter().filter(|at| (from..to).contains(at)).count()
    }

    #[track_caller]
    fn expect_good_texts_done(&self) {
        let left: Vec<_> = self.good_texts().filter(|text| text.end != Some(End::Done)).collect();
        assert!(left.is_empty(), "{} texts are not done, such as {:?}", left.len(), left[0]);
    }
}

#[track_caller]
fn at_most(what: &str, value: f64, limit: f64) {
    println!("{what}: {value:.3}");
    assert!(value <= limit, "{what}: {value:.3}, which is over {limit}");
}
