//! Runs the same random steps on two states. One gets each list as one message, and the other as separate messages.
//!
//! `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

use ciqadamq_core::USERID_LEVEL;
use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::greed::seeds;
use crate::rig::Rig;
use crate::rig::chat::{CHAT, chat_policy};
use crate::values::*;

const USERS: [&str; 5] = ["ann", "bob", "cy", "dee", "eve"];
const STEPS: usize = 200;

/// The queue that gets a copy for each user.
const ARCHIVE: &str = "archive";

/// The backend's sessions and their filters.
const WORKERS: [(&str, &str); 4] = [
    ("watcher", "chat/+"),
    ("member", "$share/g/chat/+"),
    ("pusher", "$share/g/$events/offline/+"),
    ("receipts", "$share/g/$events/delivered/+"),
];

#[test]
fn a_list_acts_as_its_separate_publishes_under_crashes_expiry_revocation_and_restores() {
    for seed in seeds() {
        let separate = run(seed, false);
        let together = run(seed, true);
        assert!(separate.iter().map(Vec::len).sum::<usize>() > STEPS / 2);
        for (step, (together, separate)) in together.iter().zip(&separate).enumerate() {
            assert_eq!(together, separate, "step {step}");
        }
    }
}

/// Returns what the clients have received in each step.
fn run(seed: u64, sends_lists: bool) -> Vec<Vec<String>> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut rig = Rig::with_version(LATEST_VERSION, chat_policy(Overflow::Refuse, rng.random_range(2..4)), CHAT);
    rig.configure(|policy| {
        policy.push_wait_secs = rng.random_range(0..3);
        policy.push_per_device = rng.random();
    });
    WORKERS.iter().for_each(|(name, filter)| rig.absent_worker(name, filter));
    rig.durable_queue(ARCHIVE, "chat.*");
    let mut world = World { rng, rig, sends_lists, logins: [1; USERS.len()] };
    let mut received: Vec<_> = (0..STEPS).map(|number| world.step(number)).collect();
    received.extend((0..WORKERS.len()).map(|worker| world.serve(worker)));
    received.push(world.rig.drain(ARCHIVE));
    // A wildcard subscriber gets the copies of one list in no certain order. They have different topics.
    let number = |text: &str| text.split(' ').find_map(|word| word.parse::<usize>().ok());
    let runs = received.iter_mut().flat_map(|texts| texts.chunk_by_mut(|one, next| number(one) == number(next)));
    runs.for_each(<[String]>::sort);
    received
}

struct World {
    rng: SmallRng,
    rig: Rig,
    sends_lists: bool,
    /// The revision of each user's login.
    logins: [u64; USERS.len()],
}

impl World {
    fn step(&mut self, number: usize) -> Vec<String> {
        let user = self.rng.random_range(0..USERS.len());
        let client_id = format!("{}{}", USERS[user], self.rng.random_range(0..2));
        let is_connected = self.rig.connections.contains_key(&client_id);
        match self.rng.random_range(0..100) {
            0..30 => self.send_to_room(number),
            30..38 => drop(self.rig.publish(message(&format!("chat/{}", USERS[user]), Q1, &number.to_string()))),
            38..70 if !is_connected => self.connect(&client_id, user),
            38..58 => return self.rig.texts(&client_id),
            58..70 => self.rig.disconnect(&client_id),
            70..80 => self.rig.advance(self.rng.random_range(0..3000)),
            80..88 => {
                let worker = self.rng.random_range(0..WORKERS.len());
                return self.serve(worker);
            }
            88..91 => return self.rig.drain(ARCHIVE),
            91..94 => self.revoke(user),
            94..97 => {
                self.rig.crash();
                self.rig.amqp();
            }
            _ => self.rig = self.rig.restored(),
        }
        Vec::new()
    }

    fn send_to_room(&mut self, number: usize) {
        let count = self.rng.random_range(1..=USERS.len());
        let members: Vec<_> = USERS.choose_multiple(&mut self.rng, count).copied().collect();
        let expiry_secs = *[2, 5, 7200].choose(&mut self.rng).unwrap();
        let qos = *[Q1, Q2].choose(&mut self.rng).unwrap();
        let copy = |userid: &str| Message {
            expiry_secs,
            ..message(&format!("chat/{userid}"), qos, &format!("{number} for {userid}"))
        };
        if self.sends_lists {
            self.rig.publish_to(&members, copy(USERID_LEVEL)).unwrap();
        } else {
            members.iter().for_each(|userid| _ = self.rig.publish_fully(Publication::new(copy(userid))).unwrap());
        }
    }

    fn connect(&mut self, client_id: &str, user: usize) {
        let expiry_secs = *[3, u32::MAX].choose(&mut self.rng).unwrap();
        let attach = Attach { owner: owner(USERS[user], self.logins[user]), expiry_secs, ..persistent(client_id) };
        self.rig.subscriber(attach, &[&format!("chat/{}", USERS[user])]);
    }

    fn revoke(&mut self, user: usize) {
        self.logins[user] += 1;
        let before = ciqadamq_core::Revision(self.logins[user]);
        self.rig.node.submit(Command::Revoke { username: USERS[user].into(), before, clear_retained: true }).unwrap();
        self.rig.reply().unwrap();
    }

    /// Only a list causes a push event for a user without a session. The backend's own session has one event for a list.
    fn serve(&mut self, worker: usize) -> Vec<String> {
        let (name, _) = WORKERS[worker];
        let mut texts = self.rig.resume_worker(name);
        self.rig.disconnect(name);
        texts.retain(|text| !text.ends_with("no_session") && !text.contains("watcher") && !text.contains("to root"));
        texts
    }
}
