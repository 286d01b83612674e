//! The commits that a steady flow of messages takes, and the rates of clients that wait for each commit.

mod site;

use std::slice;
use std::time::Duration;

use ciqadamq_tests::amqp::{Message, Native, Queue};
use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Role, Version, eventually, free_addresses};

use self::site::{HTTP_GROUP_TOPIC, Pace, Protocol, Site, commits_per_message, rate_of, ticks};

const MESSAGES: u32 = 4000;
const INTERVAL: Duration = Duration::from_millis(1);

const COMMITS_MAX: f64 = 0.3;
const MEASURED: Duration = Duration::from_secs(2);
const PROTOCOLS: [Protocol; 3] = [Protocol::Mqtt, Protocol::Amqp, Protocol::Http];
/// Both are 2,000 messages a second.
const EVEN: Pace = Pace(1, Duration::from_micros(500));
const UNEVEN: Pace = Pace(6, Duration::from_millis(3));
/// Both are a backend's eight publishes a second.
const IN_A_ROW: Pace = Pace(8, Duration::from_secs(1));
const SPREAD_OUT: Pace = Pace(1, Duration::from_millis(125));

/// A busy machine makes commits slower, and so only adds messages to each.
#[test]
fn messages_share_commits_beside_a_backend_that_awaits_a_few_publishes() {
    let node = Native::start(BrokerOptions::new());
    let site = Site { node: &node.broker, amqp: node.amqp, root: &node.root };
    let backend = site.backend(Protocol::Mqtt);
    let commits =
        site.beside(EVEN, || commits_per_message(slice::from_ref(site.node), 2 * MEASURED, IN_A_ROW, backend));
    assert!(commits <= COMMITS_MAX, "{commits:.2} commits a message");
}

#[test]
#[ignore = "takes over a minute"]
fn backends_beside_2000_messages_a_second_on_any_node() {
    let app = Application::start();
    let options = app.options().set("http_groups.app.filters", [HTTP_GROUP_TOPIC]);
    let single = Native::start(options.clone());
    let site = Site { node: &single.broker, amqp: single.amqp, root: &single.root };
    let mut worst = measure("single node", &site, &app);
    drop(single);

    let addresses = free_addresses::<3>();
    let amqp = |node: u8| addresses[usize::from(node) - 1];
    let cluster = Cluster::start_lean(3, |node| options.clone().set("rabbitmq.amqp_addr", amqp(node).to_string()));
    let root = cluster[1].superuser("root");
    let [leader, follower, other] =
        cluster.by_role(Role::Leader).map(|node| Site { node: &cluster[node], amqp: amqp(node), root: &root });

    let third = Pace(1, 3 * EVEN.1);
    let backend = follower.backend(Protocol::Mqtt);
    let count = || commits_per_message(cluster.nodes(), MEASURED, IN_A_ROW, backend);
    let commits = leader.beside(third, || follower.beside(third, || other.beside(third, count)));
    println!("a third on each node, Mqtt in a row: {commits:.2} commits a message");

    worst = worst.max(commits).max(measure("leader", &leader, &app)).max(measure("follower", &follower, &app));
    assert!(worst <= COMMITS_MAX, "up to {worst:.2} commits a message");
}

#[test]
#[ignore = "a benchmark"]
fn plain_messages_lists_and_amqp_at_1000_a_second() {
    let node = Native::start(BrokerOptions::new());
    let (mut phone, _) =
        node.broker.connect(&node.broker.user("ua").connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();

    let list = Value::Pair("x-userids".into(), "ua".into());
    let listed = Publish::new("chat/{userid}/m", "text", 1).with(id::USER_PROPERTY, list);
    for (name, message) in [("plain", Publish::new("chat/ua/m", "text", 1)), ("list", listed)] {
        let mut backend = node.broker.client(&node.root, Version::V5, name);
        count_commits(&node, name, || backend.send_publish(&message));
    }
    let mut backend = node.backend();
    backend.declare(&Queue::durable("jobs")).unwrap();
    backend.select_confirms().unwrap();
    count_commits(&node, "AMQP", || backend.send_publish(&Message::direct("jobs", "text"), false));
}

/// Prints one node's figures, and returns the most commits that a message took.
fn measure(name: &str, site: &Site<'_>, app: &Application) -> f64 {
    let mut worst = 0.0;
    let mut count = |case: &str, flow, time, pace, publish: &mut dyn FnMut()| {
        let commits = site.beside(flow, || commits_per_message(slice::from_ref(site.node), time, pace, publish));
        println!("{name}, {case}: {commits:.2} commits a message");
        worst = f64::max(worst, commits);
    };
    count("no backend", EVEN, MEASURED / 2, IN_A_ROW, &mut || ());
    for (rhythm, time, pace) in [("spread out", MEASURED / 2, SPREAD_OUT), ("in a row", MEASURED, IN_A_ROW)] {
        for protocol in PROTOCOLS {
            count(&format!("{protocol:?} {rhythm}"), EVEN, time, pace, &mut site.backend(protocol));
        }
    }
    count("no backend, uneven flow", UNEVEN, MEASURED, IN_A_ROW, &mut || ());

    let print_rates = |company: &str, messages| {
        let queue = site.work_queue_rate(messages / 2);
        let group = site.http_group_rate(app, messages / 2);
        let [mqtt, amqp, http] = PROTOCOLS.map(|protocol| rate_of(messages, site.backend(protocol)));
        let publishers = format!("awaited MQTT {mqtt:.0}/s, AMQP {amqp:.0}/s, HTTP {http:.0}/s");
        println!("{name}, {company}: {publishers}; work queue {queue:.0}/s, HTTP group {group:.0}/s");
        let [near, far] = [3, 8].map(|millis| site.distant_rate(messages / 6, Duration::from_millis(millis)));
        let trips = site.round_trip_rate(messages / 3);
        println!(
            "{name}, {company}: awaited with gaps of 3 ms {near:.0}/s, of 8 ms {far:.0}/s; round trips {trips:.0}/s"
        );
    };
    print_rates("alone", 1000);
    site.beside(EVEN, || print_rates("beside the flow", 600));
    worst
}

fn count_commits<T>(node: &Native, name: &str, mut send: impl FnMut() -> T) {
    let commits = total(&node.broker, "commits");
    let stored = total(&node.broker, "stored");
    for () in ticks(INTERVAL).take(MESSAGES as usize) {
        send();
    }
    eventually("all messages are stored", || (total(&node.broker, "stored") == stored + MESSAGES).then_some(()));
    println!("{name}: {} commits for {MESSAGES} messages", total(&node.broker, "commits") - commits);
}

fn total(node: &Broker, what: &str) -> u32 {
    node.rest.metric(&format!("ciqadamq_session_store_{what}_total"), &[]) as u32
}
