//! A site of the last release lacks the three keys that have no safe default.

use std::fs;
use std::process::Command;

use ciqadamq_tests::auth_http::{PASSWORD, Service};
use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::kafka::Kafka;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Connect, Link, Version, eventually_within, interface};

use super::{LATEST, PATIENCE, wait_for_version};

const EGRESS: &str = "rmqtt-bridge-egress-kafka";
const CHECK: [&str; 3] = ["--config", "ciqadamq.toml", "check-config"];
/// The inbox of a user of the authentication service.
const INBOX: &str = "ann/inbox";

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_takes_the_keys_that_check_config_names_and_is_upgraded_without_a_loss() {
    let (app, service, mut kafka) = (Application::down(), Service::start(), Kafka::start());
    kafka.order("down");
    let mut cluster = Cluster::prepare_lean(3, |_| released_options(&app, &service));
    for n in cluster.ids() {
        write_egress(&cluster[n], &kafka, "");
        cluster[n].binary = Some(Release::V2_8.binary());
    }
    cluster.launch();
    cluster.wait_session_voters(&[1, 2, 3]);
    let phone = Connect::new(Version::V5, Link::Tcp, "phone").login("ann", PASSWORD).persistent(3600);
    let (mut device, _) = cluster[1].connect_when_available(&phone);
    device.subscribe(&[INBOX]);
    device.disconnect();
    let mut sender = Sender { account: cluster[1].superuser("root"), sent: Vec::new() };
    sender.send(&cluster[1]);

    let check = cluster[1].run(&CHECK);
    let said = String::from_utf8_lossy(&check.stderr);
    for step in ["has 3 problems", "the key `batches`", "the key `durable`", "needs auth_http.http_method"] {
        assert!(!check.status.success() && said.contains(step), "{said}");
    }
    for n in cluster.ids() {
        let node = &mut cluster[n];
        node.set("http_groups.app.batches", false);
        node.set("auth_http.http_method", "post");
        write_egress(node, &kafka, "durable = true");
        assert!(node.run(&CHECK).status.success());
        interface::stdout(Command::new(Release::V2_8.binary()).current_dir(node.dir()).args(CHECK));
    }

    // The last release runs with the edited files, both before the upgrade and after a rollback.
    let released = || Some(Release::V2_8.binary());
    for (n, binary) in [(1, released()), (2, None), (2, released()), (1, None), (2, None), (3, None)] {
        cluster[n].binary = binary;
        cluster[n].restart();
        cluster.wait_ready();
        sender.send(&cluster[n]);
    }
    wait_for_version(&cluster, LATEST);

    app.listen(None);
    kafka.order("up");
    let (mut device, _) = cluster[3].connect_when_available(&phone);
    for text in &sender.sent {
        device.expect(INBOX, text);
    }
    let mut archived: Vec<_> = kafka.read(sender.sent.len()).into_iter().map(|record| record.value).collect();
    archived.dedup();
    assert_eq!(archived, sender.sent);
    eventually_within(PATIENCE, "the application has every text", || {
        let requests = app.requests();
        let has_arrived = |text: &String| requests.iter().any(|request| request.json["payload"] == *text);
        sender.sent.iter().all(has_arrived).then_some(())
    });
}

/// Writes numbered texts to the HTTP group, to Kafka and to the inbox.
struct Sender {
    account: Account,
    sent: Vec<String>,
}

impl Sender {
    fn send(&mut self, node: &Broker) {
        let (mut client, _) = node.connect_when_available(&self.account.connect(Version::V5, "sender"));
        for _ in 0..5 {
            let text = self.sent.len().to_string();
            for topic in ["chatsync", "updates", INBOX] {
                client.publish_ok(topic, &text, 1);
            }
            self.sent.push(text);
        }
    }
}

fn released_options(app: &Application, service: &Service) -> BrokerOptions {
    let options = BrokerOptions::new()
        .set("http_groups.app.url", app.url())
        .set("http_groups.app.filters", ["chatsync"])
        .set("http_groups.app.secret", "whsec_dGhlIHNlY3JldCBvZiBhbiB1cGdyYWRlZCBzaXRl")
        .set("plugins.dir", ".")
        .set("plugins.enable", [EGRESS, "ciqadamq-auth-http"]);
    service.urls().into_iter().fold(options, |options, (key, url)| options.set(&key, url))
}

fn write_egress(node: &Broker, kafka: &Kafka, further_keys: &str) {
    let Kafka { addr, topic, .. } = kafka;
    let text = format!(
        "[[bridges]]
        enable = true
        name = 'archive'
        servers = '{addr}'
        [[bridges.entries]]
        local.topic_filter = 'updates'
        remote = {{ topic = '{topic}', partition = 0 }}
        {further_keys}"
    );
    fs::write(node.dir().join(format!("{EGRESS}.toml")), text).unwrap();
}
