//! A month of chat in simulated time, in a store that is too small for it.

use std::collections::BTreeSet;

use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::values::*;

const USERS: usize = 1000;
const HOURS: usize = 30 * 24;
const TEXTS_PER_HOUR: usize = 50;
const HOUR: Millis = 3_600_000;
const MONTH_SECS: u32 = 31 * 24 * 3600;
/// The devices that never return would need twice as many messages for their texts alone.
const SMALL: Limits = Limits { queue_messages: 10_000, store_messages: 6000, store_bytes: 3_000_000, ..ROOMY };

struct Phone {
    name: String,
    /// The most hours between two visits. `None` if it never returns.
    pause_max: Option<usize>,
    next_visit: usize,
    expected: Vec<String>,
}

struct Month {
    rng: SmallRng,
    rig: Rig,
    phones: Vec<Phone>,
    /// The messages that users have sent, and that the backend has not received yet.
    input: Vec<String>,
    /// The devices that the backend has been told about since their last visit.
    reported: BTreeSet<String>,
    gaps: usize,
}

#[test]
fn in_a_small_store_only_devices_that_are_offline_for_days_lose_messages() {
    let mut month = Month::new();
    for hour in 0..HOURS {
        // The backend restarts daily, and that takes it three hours.
        match hour % 24 {
            2 => ["backend", "notifier"].into_iter().for_each(|name| month.rig.disconnect(name)),
            5 => ["backend", "notifier"].into_iter().for_each(|name| month.rig.connect(worker(name), 100)),
            _ => {}
        }
        month.chat(hour);
        month.rig.advance(HOUR);
        if month.rig.connections.contains_key("backend") {
            month.serve_backend();
            (0..USERS).for_each(|user| month.visit_if_due(user, hour));
        }
        if hour % 24 == 23 {
            month.rig.check();
        }
    }
    let evicted = month.rig.state().evicted();
    (0..USERS).for_each(|user| month.visit(user));
    println!("{evicted} messages were dropped, and {} visits found a gap", month.gaps);
    assert!(evicted > 10_000 && month.gaps > USERS / 3, "the store was not too small");
}

impl Month {
    fn new() -> Self {
        let mut policy = chat_policy(Overflow::DropOldest, 256);
        policy.message_expiry_secs = MONTH_SECS;
        let mut rig = Rig::with_version(LATEST_VERSION, policy, SMALL);
        rig.checks_entries = false;
        rig.subscriber(worker("backend"), &["$share/g/chatsync"]);
        rig.subscriber(worker("notifier"), &["$share/g/$events/dropped/+"]);
        rig.subscriber(device("greedy", "greedy"), &["greedy"]);
        let phone = |number: usize| {
            let name = format!("phone{number}");
            rig.subscriber(device(&name, &name), &[&name, "fanout/#"]);
            rig.disconnect(&name);
            // A visit can be three hours late, while the backend is down.
            let pause_max = (!number.is_multiple_of(3)).then_some(if number % 50 == 1 { 20 * 24 } else { 21 });
            Phone { name, pause_max, next_visit: number % 21, expected: Vec::new() }
        };
        let phones = (0..USERS).map(phone).collect();
        Self { rng: SmallRng::seed_from_u64(1), rig, phones, input: Vec::new(), reported: BTreeSet::new(), gaps: 0 }
    }

    fn publish(&mut self, message: Message) {
        self.rig.publish(Message { expiry_secs: u32::MAX, ..message }).unwrap();
    }

    fn chat(&mut self, hour: usize) {
        for number in 0..TEXTS_PER_HOUR {
            let text = format!("{hour}.{number}");
            let user = self.rng.random_range(0..USERS);
            let name = self.phones[user].name.clone();
            let size = if self.rng.random_bool(0.005) { 30_000 } else { 200 };
            self.publish(sized("chatsync", &text, size));
            self.publish(Message { qos: Q0, ..sized(&name, "typing", 50) });
            self.publish(sized(&name, &text, size));
            self.input.push(text.clone());
            self.phones[user].expected.push(text);
        }
        (0..10).for_each(|_| self.publish(sized("greedy", "photo", 50_000)));
        if hour.is_multiple_of(24) {
            self.publish(sized("fanout/news", "news", 500));
            self.phones.iter_mut().for_each(|phone| phone.expected.push("news".into()));
        }
    }

    fn serve_backend(&mut self) {
        assert_eq!(self.rig.texts("backend"), std::mem::take(&mut self.input));
        for event in self.rig.texts("notifier") {
            let (name, _) = event.split_once(" lost").unwrap();
            assert!(self.reported.insert(name.into()) || name == "greedy", "{name} was reported twice");
        }
    }

    fn visit_if_due(&mut self, user: usize, hour: usize) {
        let phone = &mut self.phones[user];
        if let Some(pause_max) = phone.pause_max.filter(|_| phone.next_visit <= hour) {
            phone.next_visit = hour + self.rng.random_range(pause_max / 2..=pause_max);
            self.visit(user);
        }
    }

    fn visit(&mut self, user: usize) {
        let phone = &mut self.phones[user];
        let name = &phone.name;
        self.rig.connect(device(name, name), 100);
        let got: Vec<_> = self.rig.texts(name).into_iter().filter(|text| text != "typing").collect();
        self.rig.disconnect(name);
        let has_gap = got != std::mem::take(&mut phone.expected);
        assert!(!has_gap || phone.pause_max.is_none_or(|hours| hours > 24), "{name} returned within a day");
        assert_eq!(self.reported.remove(name), has_gap, "the event for {name}");
        self.gaps += usize::from(has_gap);
    }
}
