//! `cargo xtask perf rabbitmq`: the import rate, and the cost of an imported user compared with a native one.

mod amqp;
mod auth_http;

use std::time::Instant;
use std::{env, fs, thread};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{PASSWORD, compatible, definitions, import, login};
use ciqadamq_tests::{Broker, BrokerOptions, Client, eventually};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

/// The brokers take turns, so that a change in the machine's speed affects both.
const ROUNDS: usize = 15;
const RECEIVERS: usize = 100;

#[test]
#[ignore = "a measurement; run `cargo xtask perf rabbitmq`"]
fn import_rate_and_cost_per_user() {
    let users: usize = env::var("CIQADAMQ_RABBITMQ_USERS").map_or(100_000, |users| users.parse().unwrap());
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    println!();
    for count in [users / 10, users] {
        let (broker, file) = (Broker::start_default(), devices(count).to_string());
        let started = Instant::now();
        assert_eq!(import(&broker, &file, &[])["created"], count);
        let secs = started.elapsed().as_secs_f64();
        println!("import of {count} users: {secs:.2} s, {:.0} users/s", count as f64 / secs);
    }

    let connections = users / 20;
    let mut sides = [native(connections), imported(connections)].map(|broker| Side::connect(broker, connections));
    let [native, imported] = sides.each_ref().map(|side| side.idle_bytes);
    println!(
        "{connections} idle connections: native {native:.0} B, imported {imported:.0} B, {:+.0} B each",
        imported - native
    );
    for (direction, deliver) in
        [("backend to devices", Side::downstream as fn(&mut Side, usize)), ("device to backend", Side::upstream)]
    {
        let mut rounds = [(); ROUNDS].map(|()| sides.each_mut().map(|side| side.cpu_micros(deliver, users / 5)));
        rounds.sort_by(|a, b| (a[1] / a[0]).total_cmp(&(b[1] / b[0])));
        let [native, imported] = rounds[ROUNDS / 2];
        println!(
            "CPU per QoS 1 delivery, {direction}: native {native:.2} µs, imported {imported:.2} µs, ratio {:.2}",
            imported / native
        );
    }
}

fn name(n: usize) -> String {
    format!("{n:024x}")
}

fn devices(count: usize) -> Value {
    let read = |n| format!(r"^([^.]+\.{}(\..*)?|fanout(\..*)?)$", name(n));
    definitions((0..count).map(|n| (name(n), "^(chatsync|updates)$", read(n))))
}

fn start(options: BrokerOptions) -> Broker {
    Broker::start(options.set("limits.publish_messages_per_sec", 0).set("limits.publish_bytes_per_sec", 0))
}

fn native(count: usize) -> Broker {
    const THREADS: usize = 16;
    let broker = start(BrokerOptions::new());
    let create = |name: &str| {
        let user = json!({"username": name, "userid": name, "password": PASSWORD, "superuser": name == "backend"});
        assert_eq!(broker.rest.post("/api/v1/users", &user).status, 201);
    };
    create("backend");
    thread::scope(|scope| {
        for first in 0..THREADS {
            scope.spawn(move || (first..count).step_by(THREADS).for_each(|n| create(&name(n))));
        }
    });
    broker
}

/// The backend has a real regex and many topics, so each of its messages is matched.
fn imported(count: usize) -> Broker {
    let broker = start(compatible());
    import(&broker, &definitions([("backend", r"^(chat|update|fanout)\.", "^(chatsync|updates)$")]), &[]);
    import(&broker, &devices(count), &[]);
    eventually("all hashes are upgraded", || {
        let users = broker.rest.get("/internal/users-full").json();
        let old = users["users"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|user| !user["password_hash"].as_str().unwrap().starts_with("$argon2"));
        let names: Vec<_> = old.map(|user| user["username"].as_str().unwrap()).collect();
        names.iter().for_each(|name| broker.connect(&login(name, name)).accepted().0.disconnect());
        names.is_empty().then_some(())
    });
    broker
}

struct Side {
    broker: Broker,
    backend: Client,
    devices: Vec<Client>,
    idle_bytes: f64,
}

impl Side {
    /// Restarts the broker and measures only the second half of the connections, because the first half reuses freed
    /// memory.
    fn connect(mut broker: Broker, count: usize) -> Self {
        broker.restart();
        let client = |name: &str, filter: &str| {
            let mut client = broker.connect(&login(name, name).keep_alive(600)).accepted().0;
            client.subscribe(&[filter]);
            client
        };
        let device = |n| client(&name(n), &format!("+/{}/#", name(n)));
        let mut devices: Vec<_> = (0..count / 2).map(device).collect();
        let before = broker.resident_kb().unwrap() as f64;
        devices.extend((count / 2..count).map(device));
        let idle_bytes = (broker.resident_kb().unwrap() as f64 - before) * 1024.0 / count.div_ceil(2) as f64;
        devices.truncate(RECEIVERS);
        Self { backend: client("backend", "updates"), broker, devices, idle_bytes }
    }

    fn downstream(&mut self, messages: usize) {
        let count = self.devices.len();
        self.backend.publish_burst(
            (0..messages).map(|n| Publish::new(format!("chat/{}/m/all", name(n % count)), "x".repeat(64), 1)),
        );
        (0..messages).for_each(|n| drop(self.devices[n % count].message()));
    }

    fn upstream(&mut self, messages: usize) {
        self.devices[0].publish_burst((0..messages).map(|_| Publish::new("updates", "x".repeat(64), 1)));
        (0..messages).for_each(|_| drop(self.backend.message()));
    }

    /// The broker's CPU time per message, from the nanoseconds that each of its threads has run.
    fn cpu_micros(&mut self, deliver: fn(&mut Self, usize), messages: usize) -> f64 {
        let nanos = |path: &std::path::Path| fs::read_to_string(path).ok()?.split(' ').next()?.parse::<u64>().ok();
        let threads = fs::read_dir(format!("/proc/{}/task", self.broker.pid())).unwrap().flatten();
        let before: Vec<_> =
            threads.map(|thread| thread.path().join("schedstat")).map(|path| (nanos(&path), path)).collect();
        deliver(self, messages);
        let used: u64 = before.into_iter().filter_map(|(before, path)| Some(nanos(&path)? - before?)).sum();
        used as f64 / 1000.0 / messages as f64
    }
}
