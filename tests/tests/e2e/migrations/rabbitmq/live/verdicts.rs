//! Provisions generated users in RabbitMQ, imports its export, and asks both brokers the same questions.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::net::SocketAddr;
use std::{env, thread};

use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, RabbitMq, allows, compatible, import, login};
use ciqadamq_tests::{Broker, Client, Connect, Link, Version};
use serde_json::{Value, json};

use crate::migrations::rabbitmq::narrowed;

const USERS: usize = 80;
const QUESTIONS_PER_USER: usize = 40;
/// RabbitMQ takes seconds to refuse a login.
const CONCURRENT_QUESTIONS: usize = 128;

/// `ID` stands for the user's id.
const TOPIC_REGEXES: &[&str] = &[
    "",
    ".*",
    "ID",
    "fanout.*",
    r"^[^.]+\.ID(\..*)?$",
    r"^\w+\.ID\.",
    r"\A(?:chat|\*)[.]ID\b",
    r"(?i)^CHAT\.",
    r"^chat\.(?!ID)",
    r"(?<=\.)ID$",
    r"^[\w-.]+$",
    r"^[[:alpha:]]++\.\QID\E",
    r"^(\w+)\.\1",
    r"\.{username}(\.|$)",
    r"{client_id}",
    r"^.{1,9}$",
    r"^[^#*]*$",
    r"^chat\...$",
    "chat/ID",
    r"^{vhost}?chat",
    r"^chatx{,2}",
    r"\.#$",
    r"\Q{client_id}\E",
];
const RESOURCE_REGEXES: &[&str] =
    &["", r"^amq\.topic$", "^mqtt-", r"amq|qos0$", r"amq|qos1$", r"amq|{client_id}", "amq|-phone"];
const LEVELS: &[&str] =
    &["chat", "chat", "Chat", "fanout", "ID", "ID", "IDx", "NAME", "CLIENT", "é", "a b", "v1.2", "*", ""];

struct Random(DefaultHasher);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0.write_u8(1);
        self.0.finish() as usize % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// `usual` in nine cases of ten.
    fn mostly<T: Copy>(&mut self, usual: T, others: &[T]) -> T {
        if self.below(10) == 0 { self.pick(others) } else { usual }
    }

    fn topic(&mut self, is_filter: bool) -> String {
        let mut levels = vec![self.pick(&["chat", "chat", "fanout", "ID"])];
        levels.extend((0..self.below(3)).map(|_| self.pick(LEVELS)));
        if is_filter {
            levels.iter_mut().filter(|_| self.below(5) == 0).for_each(|level| *level = "+");
            levels.extend(self.pick(&[None, None, Some("#")]));
        }
        levels.join(self.mostly("/", &["."]))
    }
}

#[derive(Debug)]
struct Question<'a> {
    user: &'a str,
    vhost: &'a str,
    password: &'a str,
    client_id: String,
    action: &'a str,
    topic: String,
    qos: u8,
}

impl<'a> Question<'a> {
    fn new(users: &'a [String], serial: usize, random: &mut Random) -> Self {
        let n = serial % users.len();
        let client_id = format!("{}{serial}", random.pick(&["phone", "tablet-"]));
        let action = random.pick(&["connect", "publish", "publish", "subscribe", "subscribe"]);
        let topic = random.topic(action == "subscribe").replace("ID", &format!("id{n}"));
        Self {
            user: &users[n],
            vhost: random.mostly("", &["/:", "/:", "other:"]),
            password: random.mostly(PASSWORD, &[PASSWORD, "wrong"]),
            topic: topic.replace("NAME", &users[n]).replace("CLIENT", &client_id),
            client_id,
            action,
            qos: random.pick(&[0, 1, 2]),
        }
    }

    fn ask(&self, addr: SocketAddr) -> bool {
        let connect = Connect::new(Version::V311, Link::Tcp, &self.client_id)
            .login([self.vhost, self.user].concat(), self.password);
        allows(addr, &connect, self.action, &self.topic, self.qos)
    }
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn both_brokers_give_the_same_verdicts_and_deliveries() {
    let seed = env::var("CIQADAMQ_RABBITMQ_SEED").map_or(std::process::id().into(), |seed| seed.parse().unwrap());
    let (rabbit, broker, mut random) = (RabbitMq::start(), Broker::start(compatible()), Random(DefaultHasher::new()));
    random.0.write_u64(seed);
    rabbit.api.ok("PUT", "vhosts/other", &json!({}));
    let users: Vec<_> = (0..USERS).map(|n| provision(rabbit.api, n, &mut random)).collect();
    let export = rabbit.api.ok("GET", "definitions", &Value::Null);
    println!("seed {seed}, RabbitMQ {}", export["rabbit_version"]);
    let report = import(&broker, &export, &["--unrestricted", ADMIN]);
    let named = narrowed(&report);
    compare_deliveries(&rabbit, &broker, &mut random);

    let questions = (0..USERS * QUESTIONS_PER_USER).map(|serial| Question::new(&users, serial, &mut random));
    // Run the publishes separately, so that no message reaches the subscription of another question.
    let (publishes, others): (Vec<_>, Vec<_>) = questions.partition(|question| question.action == "publish");
    let (mut counts, mut differences) = (BTreeMap::<_, usize>::new(), Vec::new());
    for batch in publishes.chunks(CONCURRENT_QUESTIONS).chain(others.chunks(CONCURRENT_QUESTIONS)) {
        let theirs: Vec<_> = thread::scope(|scope| {
            let askers: Vec<_> = batch.iter().map(|question| scope.spawn(|| question.ask(rabbit.mqtt))).collect();
            askers.into_iter().map(|asker| asker.join().unwrap()).collect()
        });
        for (question, theirs) in batch.iter().zip(theirs) {
            let outcome = match [theirs, question.ask(broker.tcp)] {
                [true, true] => "both allow",
                [false, false] => "both deny",
                [true, false] if named.contains(question.user) => "denied to a reported user",
                verdicts => {
                    let rows = ["permissions", "topic-permissions"]
                        .map(|rows| rabbit.api.ok("GET", &format!("users/{}/{rows}", question.user), &Value::Null));
                    differences.push(format!("{verdicts:?} {question:?}: {}", json!(rows)));
                    "different"
                }
            };
            *counts.entry(outcome).or_default() += 1;
        }
    }
    println!("{counts:?}");
    assert!(differences.is_empty(), "[RabbitMQ, ciqadamq]\n{}", differences.join("\n"));
    assert!(counts["both allow"].min(counts["both deny"]) > USERS * QUESTIONS_PER_USER / 10);
}

fn provision(api: Management, n: usize, random: &mut Random) -> String {
    let name = format!("{}{n}", random.mostly("user-", &["a@b.", "with space"]));
    let path = name.replace(' ', "%20");
    let algorithm = format!("rabbit_password_hashing_{}", random.pick(&["sha256", "sha512", "md5"]));
    api.ok("PUT", &format!("users/{path}"), &json!({"password": PASSWORD, "hashing_algorithm": algorithm, "tags": ""}));
    let [configure, write, read] = [(); 3].map(|()| random.mostly(".*", RESOURCE_REGEXES));
    let vhost = random.mostly("%2F", &["%2F", "other"]);
    api.ok(
        "PUT",
        &format!("permissions/{vhost}/{path}"),
        &json!({"configure": configure, "write": write, "read": read}),
    );
    let [write, read] = [(); 2].map(|()| {
        let alternatives: Vec<_> = (0..=random.below(2)).map(|_| random.pick(TOPIC_REGEXES)).collect();
        alternatives.join("|").replace("ID", &format!("id{n}"))
    });
    let row = json!({"exchange": random.mostly("amq.topic", &["amq.direct"]), "write": write, "read": read});
    api.ok("PUT", &format!("topic-permissions/{vhost}/{path}"), &row);
    if let Some(limit) = random.mostly(None, &[Some(0), Some(-1), Some(100)]) {
        api.ok("PUT", &format!("user-limits/{path}/max-connections"), &json!({"value": limit}));
    }
    name
}

fn compare_deliveries(rabbit: &RabbitMq, broker: &Broker, random: &mut Random) {
    let topics: Vec<_> = (0..40).map(|_| random.topic(false)).chain(["the/end/of/the/test/run".into()]).collect();
    for n in 0..20 {
        let (filter, end) = (random.topic(true), topics.last().unwrap());
        let [theirs, ours] = [rabbit.mqtt, broker.tcp].map(|addr| {
            let connect = |id: &str| Connect { version: Version::V311, ..login(ADMIN, &format!("{id}{n}")) };
            let [mut reader, mut writer] =
                ["reader", "writer"].map(|id| Client::connect(&connect(id), addr).accepted().0);
            reader.subscribe(&[&filter, end]);
            topics.iter().for_each(|topic| writer.publish_ok(topic, "", 1));
            let received = reader.until(end, "");
            reader.unsubscribe(&[&filter, end]);
            received.into_iter().map(|message| message.topic).collect::<Vec<_>>()
        });
        // RabbitMQ delivers `*` as `+`, which MQTT forbids in a Topic Name.
        let theirs: Vec<_> = theirs.iter().map(|topic| topic.replace('+', "*")).collect();
        assert_eq!(ours, theirs, "{filter}");
    }
}
