//! Requirements of the MQTT standards on one node.
//!
//! Protocol behaviour must not depend on logins, the ACL or the session store. Each module therefore lists its cases in
//! `in_every_mode!`, which runs them against one broker for each of these settings.

use std::thread;

use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Connect, Message, Version};

macro_rules! in_every_mode {
    ($($case:ident),+ $(,)?) => {
        const CASES: &[super::NamedCase] = &[$((stringify!($case), $case)),+];

        #[test]
        fn with_default_settings() {
            super::run(ciqadamq_tests::BrokerOptions::new(), CASES);
        }

        #[test]
        fn with_auth_disabled() {
            super::run(ciqadamq_tests::BrokerOptions::new().set("auth.disabled", true), CASES);
        }

        #[test]
        fn with_acl_disabled() {
            super::run(ciqadamq_tests::BrokerOptions::new().set("acl.enabled", false), CASES);
        }

        #[test]
        fn without_persistence() {
            super::run(ciqadamq_tests::BrokerOptions::new().set("mqtt.persist_messages", false), CASES);
        }
    };
}

mod bridge;
mod connect;
mod control_characters;
mod disconnect;
mod publish;
mod qos;
mod subscribe;

type NamedCase = (&'static str, fn(&Case));

/// Runs the cases concurrently, each in a thread with its name, and reports all that fail.
fn run(options: BrokerOptions, cases: &[NamedCase]) {
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    let failed: Vec<_> = thread::scope(|scope| {
        let mut threads = Vec::new();
        for (n, &(name, check)) in cases.iter().enumerate() {
            let case = Case { broker: &broker, root: &root, topic: format!("case{n}") };
            let thread = thread::Builder::new().name(name.into()).spawn_scoped(scope, move || check(&case));
            threads.push((name, thread.unwrap()));
        }
        threads.into_iter().filter_map(|(name, thread)| thread.join().is_err().then_some(name)).collect()
    });
    assert!(failed.is_empty(), "failed cases: {failed:?}");
}

/// A superuser's access to a shared broker, with a topic and Client Identifiers that no other case uses.
struct Case<'a> {
    broker: &'a Broker,
    root: &'a Account,
    topic: String,
}

impl Case<'_> {
    fn client_id(&self, name: &str) -> String {
        format!("{}-{name}", self.topic)
    }

    fn login(&self, version: Version, name: &str) -> Connect {
        self.root.connect(version, &self.client_id(name))
    }

    #[track_caller]
    fn open(&self, connect: &Connect) -> Client {
        self.broker.connect(connect).accepted().0
    }

    #[track_caller]
    fn client(&self, version: Version, name: &str) -> Client {
        self.open(&self.login(version, name))
    }

    /// Connects and subscribes to the case's topic and everything below it, at QoS 2.
    #[track_caller]
    fn subscribed(&self, connect: &Connect) -> Client {
        let mut client = self.open(connect);
        assert_eq!(client.try_subscribe(&[(&format!("{}/#", self.topic), 2)]), [2]);
        client
    }

    #[track_caller]
    fn observer(&self) -> Client {
        self.subscribed(&self.login(Version::V5, "observer"))
    }

    /// Publishes a marker and returns the payloads that a subscribed client receives before it.
    #[track_caller]
    fn received(&self, client: &mut Client) -> Vec<String> {
        client.publish_ok(&self.topic, "marker", 1);
        client.until(&self.topic, "marker").iter().map(Message::text).collect()
    }
}
