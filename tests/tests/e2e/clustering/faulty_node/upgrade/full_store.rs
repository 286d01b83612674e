//! A store that a room and its push events have filled before an upgrade.

use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Account, Broker, Version, eventually};

const MEMBERS: usize = 50;
const STORE_BYTES: i64 = 4_000_000;
/// These members' sessions are deleted once the store is full, which leaves about 2 % of it to the traffic.
const LEAVING: usize = 2;
const USAGE: &str = "ciqadamq_session_store_usage_ratio";
const EVICTED: &str = "ciqadamq_session_store_evicted_total";

pub struct FullStore {
    root: Account,
    members: Vec<Account>,
    published: usize,
    evicted: f64,
    usage: f64,
}

impl FullStore {
    pub fn configure(node: &mut Broker) {
        node.set("mqtt.msg_max_bytes", STORE_BYTES);
        node.set("mqtt.store_overflow", "drop_oldest");
    }

    /// Publishes to a room of absent users until the store drops messages.
    pub fn fill(node: &Broker) -> Self {
        let root = node.superuser("room-backend");
        let members: Vec<_> = (0..MEMBERS).map(|n| node.user(&format!("3f2b8c1e-7d4a-4e6b-9c05-{n:012x}"))).collect();
        for member in &members {
            node.leave_session(member, &member.userid, &[&format!("chat/{}/#", member.userid)]);
        }
        node.leave_session(&root, "room-pusher", &["$share/push/$events/offline/+"]);

        let mut store = Self { root, members, published: 0, evicted: 0.0, usage: 0.0 };
        store.publish_until_eviction(node);
        for member in store.members.drain(..LEAVING) {
            assert_eq!(node.rest.delete(&format!("/api/v1/sessions/{}", member.userid)).status, 204);
        }
        store.usage = node.rest.metric(USAGE, &[]);
        assert!((0.97..0.99).contains(&store.usage), "{}", store.usage);
        store.evicted = node.rest.metric(EVICTED, &[]);
        store
    }

    /// Checks that nothing has been dropped since [`Self::fill`], and that each queue has the latest messages in order.
    pub fn check(mut self, node: &Broker) {
        assert_eq!(node.rest.metric(EVICTED, &[]), self.evicted);
        // The last acknowledgements of the traffic may not be in the log yet.
        let is_as_before = || (node.rest.metric(USAGE, &[]) - self.usage).abs() < 0.005;
        eventually("the store is as full as before the upgrade", || is_as_before().then_some(()));

        self.publish_until_eviction(node);
        for member in &self.members {
            let mut device = node.resume_session(member, &member.userid);
            let first: usize = device.message().text().parse().unwrap();
            assert!(first < self.published / 10, "the first of {} messages is {first}", self.published);
            for number in first + 1..self.published {
                device.expect(&format!("chat/{}/room", member.userid), &number.to_string());
            }
        }
        let mut pusher = node.resume_session(&self.root, "room-pusher");
        assert_eq!(pusher.message().event("offline")["reason"], "offline");
    }

    fn publish_until_eviction(&mut self, node: &Broker) {
        let mut client = node.connect_when_available(&self.root.connect(Version::V5, "")).0;
        let userids: Vec<_> = self.members.iter().map(|member| member.userid.as_str()).collect();
        let list = Value::Pair("x-userids".into(), userids.join(",").into());
        while node.rest.metric(EVICTED, &[]) == self.evicted {
            let numbers = self.published..self.published + 10;
            self.published = numbers.end;
            client.publish_burst(numbers.map(|number| {
                Publish::new("chat/{userid}/room", number.to_string(), 1).with(id::USER_PROPERTY, list.clone())
            }));
        }
    }
}
