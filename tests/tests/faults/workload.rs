//! The load of the fault run. It changes users, sends messages across nodes, and reconnects devices.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Account, Client, Cluster, Connect, Random, Rest, Version, request};
use serde_json::{Value, json};

use crate::ledger::{Acked, Epoch, Ledger};

/// How long a client waits for a response before it gives up the connection.
const ANSWER: Duration = Duration::from_secs(12);
/// The number of users that each worker changes.
const USERS: u64 = 8;
/// The userids that have devices.
const PEOPLE: [&str; 2] = ["ua", "ub"];
/// The number of client ids for which those userids compete.
const CONTESTED: usize = 5;

#[derive(Default)]
struct Counts {
    changes: AtomicU64,
    refused: AtomicU64,
    connects: AtomicU64,
    messages: AtomicU64,
    received: AtomicU64,
}

struct Shared {
    stop: AtomicBool,
    counts: Counts,
    ledger: Arc<Ledger>,
    rest: Vec<Rest>,
    tcp: Vec<SocketAddr>,
}

impl Shared {
    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// The threads that generate the load, until [`Workload::stop`].
pub struct Workload {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// What one thread does until the end.
type Work = Box<dyn FnOnce(&Shared, Random) + Send>;

impl Workload {
    pub fn start(cluster: &Cluster, ledger: &Arc<Ledger>, random: &mut Random) -> Self {
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            counts: Counts::default(),
            ledger: ledger.clone(),
            rest: cluster.ids().map(|n| cluster[n].rest.clone()).collect(),
            tcp: cluster.ids().map(|n| cluster[n].tcp).collect(),
        });
        let backend = cluster[1].superuser("backend");
        let people = PEOPLE.map(|id| cluster[1].user(id));
        let mut threads = Vec::new();
        let mut run = |work: Work| {
            let (shared, random) = (shared.clone(), random.fork());
            threads.push(thread::spawn(move || work(&shared, random)));
        };
        for worker in 0..2 {
            run(Box::new(move |shared, random| change_users(shared, random, worker)));
        }
        run(Box::new(contest_names));
        for node in 1..=3 {
            let backend = backend.clone();
            run(Box::new(move |shared, random| publish(shared, random, &backend, node)));
            for person in people.clone() {
                run(Box::new(move |shared, random| receive(shared, random, &person, node)));
            }
        }
        for (id, person) in (0..CONTESTED).flat_map(|id| people.clone().map(|person| (id, person))) {
            run(Box::new(move |shared, random| roam(shared, random, &person, &format!("roaming-{id}"))));
        }
        Self { shared, threads }
    }

    /// Stops all threads, and returns a summary of their work.
    pub fn stop(self) -> String {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().unwrap();
        }
        let Counts { changes, refused, connects, messages, received } = &self.shared.counts;
        format!(
            "{changes:?} user changes ({refused:?} without an acknowledgement), {connects:?} connects, {messages:?} messages \
             published, {received:?} received"
        )
    }
}

/// The status of a request. `None` if there was no response, in which case the change may still have been applied.
fn ask(rest: &Rest, method: &str, path: &str, body: Option<&Value>) -> Option<u16> {
    let bearer = format!("Bearer {}", rest.token);
    let body = body.map(|body| body.to_string().into_bytes());
    let mut headers = vec![("Authorization", bearer.as_str())];
    if body.is_some() {
        headers.push(("Content-Type", "application/json"));
    }
    Some(request(rest.addr, method, path, &headers, body.as_deref()).ok()?.status)
}

/// Only one worker changes each user, so the expected state is known.
fn change_users(shared: &Shared, mut random: Random, worker: u64) {
    let ledger = &shared.ledger;
    for round in 0.. {
        if shared.stopped() {
            return;
        }
        let name = format!("w{worker}u{}", random.below(USERS));
        let node = random.below(3) as usize;
        let (rest, asked) = (&shared.rest[node], Instant::now());
        let before = ledger.possible(&name);
        let password = format!("p{round}-{worker}");
        let exists = before.iter().any(Option::is_some);
        let (method, after, status) = match (exists, random.below(3)) {
            (false, _) => {
                let body = json!({"username": name, "userid": format!("x{worker}"), "password": password});
                ledger.may_become(&name, Some(&password));
                ("POST", Some(password.as_str()), ask(rest, "POST", "/api/v1/users", Some(&body)))
            }
            (true, 0) => {
                ledger.may_become(&name, None);
                ("DELETE", None, ask(rest, "DELETE", &format!("/api/v1/users/{name}"), None))
            }
            (true, _) => {
                ledger.may_become(&name, Some(&password));
                let body = json!({"password": password});
                ("PATCH", Some(password.as_str()), ask(rest, "PATCH", &format!("/api/v1/users/{name}"), Some(&body)))
            }
        };
        ledger.note(&name, asked, &format!("{method} on node {}: {status:?}", node + 1));
        shared.counts.changes.fetch_add(1, Ordering::Relaxed);
        let was_sure = before.len() == 1;
        match status {
            Some(200 | 201 | 204) => ledger.became(&name, after),
            // "Not found" and "already exists" are valid only if the user's state was uncertain.
            Some(status @ (404 | 409)) if was_sure => {
                ledger.user_violation(&name, &format!("should be {before:?}, a change is answered with {status}"));
            }
            // An unanswered change may be applied after an answered one, so all states remain possible.
            Some(404 | 409) => {}
            // The outcome is unknown, even after an error response, so both states remain possible.
            _ => {
                shared.counts.refused.fetch_add(1, Ordering::Relaxed);
            }
        }
        thread::sleep(random.millis(20, 120));
    }
}

/// Creates the same username on all nodes at once. At most one of the requests may succeed.
fn contest_names(shared: &Shared, mut random: Random) {
    for round in 0.. {
        if shared.stopped() {
            return;
        }
        let name = format!("contested{round}");
        let answers: Vec<(String, Option<u16>)> = thread::scope(|scope| {
            let asking: Vec<_> = (0..3)
                .map(|node| {
                    let (name, rest) = (&name, &shared.rest[node]);
                    scope.spawn(move || {
                        let password = format!("of-node-{node}");
                        let body = json!({"username": name, "userid": "contest", "password": password});
                        (password, ask(rest, "POST", "/api/v1/users", Some(&body)))
                    })
                })
                .collect();
            asking.into_iter().map(|asking| asking.join().unwrap()).collect()
        });
        let winners: Vec<&String> = answers.iter().filter(|(_, s)| *s == Some(201)).map(|(p, _)| p).collect();
        match winners[..] {
            [winner] => shared.ledger.became(&name, Some(winner)),
            [] => answers.iter().for_each(|(password, _)| shared.ledger.may_become(&name, Some(password))),
            _ => shared.ledger.violation(format!("{name} was created more than once: {answers:?}")),
        }
        thread::sleep(random.millis(300, 900));
    }
}

/// Connects a client. `None` if it was refused or got no response.
fn connect(shared: &Shared, connect: &Connect, node: u8) -> Option<(Client, bool)> {
    let mut client = Client::open(connect, shared.tcp[usize::from(node) - 1]).ok()?;
    client.send(&connect.encode());
    shared.counts.connects.fetch_add(1, Ordering::Relaxed);
    match client.next(ANSWER) {
        Event::Packet(Packet::Connack { code: 0, session_present, .. }) => Some((client, session_present)),
        _ => None,
    }
}

/// Subscribes; `false` if that was not acknowledged.
fn subscribe(client: &mut Client, filter: &str) -> bool {
    client.send(&ciqadamq_tests::mqtt::subscribe(client.version, 1, &[(filter, 1)]));
    loop {
        match client.next(ANSWER) {
            Event::Packet(Packet::Suback { codes, .. }) => return codes.iter().all(|code| *code < 0x80),
            Event::Packet(Packet::Publish(_)) => {}
            _ => return false,
        }
    }
}

/// Publishes numbered messages on one node, to all people in turn.
fn publish(shared: &Shared, mut random: Random, backend: &Account, node: u8) {
    let mut number = 0;
    while !shared.stopped() {
        let own = backend.connect(Version::V5, &format!("backend{node}"));
        let Some((mut client, _)) = connect(shared, &own, node) else {
            thread::sleep(random.millis(50, 200));
            continue;
        };
        while !shared.stopped() {
            let person = PEOPLE[number as usize % PEOPLE.len()];
            let text = format!("{person}-{node}-{number}");
            let sent = Instant::now();
            client.send_publish(&Publish::new(format!("chat/{person}/seq"), text.clone(), 1));
            match client.next(ANSWER) {
                Event::Packet(Packet::Ack { kind: kind::PUBACK, code: 0 | 0x10, .. }) => {
                    shared.ledger.acked(Acked { person, text, sent, acked: Instant::now(), node });
                    shared.counts.messages.fetch_add(1, Ordering::Relaxed);
                }
                _ => break,
            }
            number += 1;
            thread::sleep(random.millis(5, 40));
        }
    }
}

/// Runs a device that stays on one node, and reconnects when it loses its connection.
fn receive(shared: &Shared, mut random: Random, person: &Account, node: u8) {
    let device = format!("{}-stays-{node}", person.userid);
    while !shared.stopped() {
        let Some((mut client, _)) = connect(shared, &person.connect(Version::V5, &device), node) else {
            thread::sleep(random.millis(50, 200));
            continue;
        };
        if !subscribe(&mut client, &format!("chat/{}/#", person.userid)) {
            continue;
        }
        let subscribed = Instant::now();
        let person_id = person.userid.clone();
        let mut epoch = Epoch {
            device: device.clone(),
            person: person_id,
            node,
            subscribed,
            ended: subscribed,
            got: Default::default(),
        };
        let open = loop {
            match client.message_within(Duration::from_millis(200)) {
                Ok(message) => {
                    shared.counts.received.fetch_add(1, Ordering::Relaxed);
                    if message.topic != format!("chat/{}/seq", person.userid) {
                        shared.ledger.violation(format!("{device} got {} {}", message.topic, message.text()));
                    }
                    epoch.got.insert(message.text());
                }
                Err(Event::Timeout) if shared.stopped() => break true,
                Err(Event::Timeout) => {}
                Err(_) => break false,
            }
        };
        epoch.ended = Instant::now();
        shared.ledger.epoch(epoch);
        if open {
            return;
        }
    }
}

/// Runs a device whose persistent session moves between nodes, while another user's device competes for its client id.
fn roam(shared: &Shared, mut random: Random, person: &Account, device: &str) {
    let own = format!("chat/{}/seq", person.userid);
    while !shared.stopped() {
        let node = 1 + random.below(3) as u8;
        // Both users have the same client id. The one that gets it first keeps it until its session ends.
        let session = person.connect(Version::V5, device).persistent(1);
        let Some((mut client, _)) = connect(shared, &session, node) else {
            thread::sleep(random.millis(100, 400));
            continue;
        };
        let until = Instant::now() + random.millis(100, 1500);
        if !subscribe(&mut client, &format!("chat/{}/#", person.userid)) {
            continue;
        }
        while Instant::now() < until {
            match client.message_within(Duration::from_millis(100)) {
                Ok(message) if message.topic == own => {}
                Ok(message) => {
                    shared.ledger.violation(format!("{} got {} as {device}", person.userid, message.topic));
                }
                Err(Event::Timeout) => {}
                Err(_) => break,
            }
        }
    }
}
