//! `examples/chat-http` on three nodes of the chart and of Compose.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::programs::{chat_python, output, text};
use ciqadamq_tests::{Account, Broker, Client, Haproxy, Server, Version, eventually_within, in_namespace, request};
use serde_json::{Value, json};

use super::compose::{DEPLOY, Project};
use super::engine::with_addresses;
use super::machine::{Container, HOST, Machine, Node, address};
use super::{BACKEND_URL, SECRETS, chart};

const START: Duration = Duration::from_secs(120);

#[test]
fn the_chart_carries_the_chat_through_a_restore() {
    in_namespace(|| {
        let machine = Machine::new();
        let mut values = json!({"preset": "chat", "backendUrl": BACKEND_URL});
        // The address stands in for the service.
        let settings = chart::backend_variables(&values).replace("ciqadamq-api.mqtt", &address(2).to_string());
        let usual = chart::pods(&machine, &values);
        values["awaitRestore"] = true.into();
        let awaiting = chart::pods(&machine, &values);
        chat_through_a_restore(&machine, &usual, &awaiting, &settings, SocketAddr::from((address(3), 1883)));
    });
}

#[test]
fn compose_carries_the_chat_through_a_restore() {
    in_namespace(|| {
        let machine = Machine::new();
        let project = Project::with_preset("");
        let usual = project.nodes();
        project.edit(".env", "#AWAIT_RESTORE=", "AWAIT_RESTORE=");
        let _haproxy = start_haproxy();
        let settings = format!(
            "CIQADAMQ_API_URLS={}\nCIQADAMQ_WS_URLS=ws://{HOST}:9083\nCIQADAMQ_BACKEND_URL={BACKEND_URL}\n\
             CIQADAMQ_API_TOKEN={}\nCIQADAMQ_WEBHOOK_SECRET={}\n",
            [1, 2, 3].map(|id| format!("http://{}:8090", address(id))).join(","),
            SECRETS[3].2,
            SECRETS[4].2
        );
        chat_through_a_restore(&machine, &usual, &project.nodes(), &settings, SocketAddr::from((HOST, 2883)));
    });
}

/// The devices connect to `entrance`.
fn chat_through_a_restore(
    machine: &Machine,
    usual: &[Container],
    awaiting: &[Container],
    settings: &str,
    entrance: SocketAddr,
) {
    let front = Broker::external([entrance; 3], "");
    let nodes = start(machine, usual, &volumes(machine));
    wait_until_ready(&nodes);
    let files = machine.volume();
    let _backend = start_backend(&files, settings);
    let users = ["u1", "u2"].map(|userid| nodes[0].broker.user(userid));
    let mut recipient = device(&front, &users[1]);
    let mut sender = device(&front, &users[0]);
    send(&mut sender, "first");
    expect(&mut recipient, "chat/u2/inbox", "first");
    expect(&mut sender, "chat/u1/delivered", "first");
    recipient.disconnect();
    nodes[0].broker.rest.wait_offline("u2");
    send(&mut sender, "queued");
    sender.disconnect();
    let backup = files.join("broker.backup");
    output(nodes[0].exec("backup -").stdout(File::create(&backup).unwrap()));
    drop(nodes);

    let volumes = volumes(machine);
    let mut nodes = start(machine, awaiting, &volumes);
    nodes.iter().for_each(wait_until_awaiting);
    let answer = front.connect(&users[1].connect(Version::V5, "u2"));
    assert!(matches!(answer, Answer::Closed), "{answer:?}");
    output(nodes[0].exec("restore --wait 120 -").stdin(File::open(&backup).unwrap()));
    wait_until_ready(&nodes);

    // One node restarts without the flag, and one with it.
    for (id, container) in [(3, &usual[2]), (2, &awaiting[1])] {
        let index = usize::from(id - 1);
        nodes.remove(index);
        nodes.insert(index, machine.start(container, id, &volumes[index]));
        wait_until_ready(&nodes);
    }
    let mut recipient = front.resume_session(&users[1], "u2");
    expect(&mut recipient, "chat/u2/inbox", "queued");
    let mut sender = front.resume_session(&users[0], "u1");
    sender.publish_ok("chatsync/u1", &text_with_id("last"), 1);
    expect(&mut recipient, "chat/u2/inbox", "last");
}

fn volumes(machine: &Machine) -> [PathBuf; 3] {
    [(); 3].map(|()| machine.volume())
}

fn start(machine: &Machine, containers: &[Container], volumes: &[PathBuf]) -> Vec<Node> {
    (1..).zip(containers).zip(volumes).map(|((id, container), volume)| machine.start(container, id, volume)).collect()
}

#[track_caller]
fn wait_until_ready(nodes: &[Node]) {
    eventually_within(START, "all nodes are ready", || nodes.iter().all(|node| node.broker.is_ready()).then_some(()));
}

/// Also checks the probes of the chart and of the image.
fn wait_until_awaiting(node: &Node) {
    let get = |path| request(node.broker.rest.addr, "GET", path, &[], None);
    let ready = eventually_within(START, "the node awaits a restore", || {
        get("/ready").ok().filter(|response| response.json()["reasons"]["await-restore"].is_string())
    });
    assert_eq!([get("/health").unwrap().status, ready.status], [200, 503]);
    for (probe, passes) in [("health", true), ("health --ready", false)] {
        let output = node.exec(probe).output().unwrap();
        assert_eq!(output.status.success(), passes, "{probe}: {}", text(&output));
    }
}

fn start_haproxy() -> Haproxy {
    Haproxy::start(&with_addresses(&fs::read_to_string(format!("{DEPLOY}/haproxy/haproxy.cfg")).unwrap()), &[])
}

fn start_backend(dir: &Path, settings: &str) -> Server {
    let addr = SocketAddr::from((HOST, 3000));
    fs::write(dir.join("backend.env"), settings).unwrap();
    let mut python = chat_python();
    python.arg(format!("{DEPLOY}/../examples/chat-http/app.py")).arg(dir.join("backend.env"));
    python.args(["--demo", "--listen", &addr.to_string()]);
    Server::start(python, addr, dir.join("backend.log"))
}

fn device(front: &Broker, user: &Account) -> Client {
    let mut client = front.resume_session(user, &user.userid);
    client.subscribe(&[&format!("chat/{}/#", user.userid)]);
    client
}

/// Sends a text from u1 to u2, and waits for the sender's copy.
#[track_caller]
fn send(sender: &mut Client, id: &str) {
    sender.publish_ok("chatsync/u1", &text_with_id(id), 1);
    expect(sender, "chat/u1/sent", id);
}

fn text_with_id(id: &str) -> String {
    json!({"id": id, "to": "u2", "text": id}).to_string()
}

#[track_caller]
fn expect(device: &mut Client, topic: &str, id: &str) {
    let message = device.message();
    let body: Value = serde_json::from_slice(&message.payload).unwrap();
    assert_eq!((message.topic.as_str(), body["id"].as_str()), (topic, Some(id)));
}
