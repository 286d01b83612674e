//! Floods of clients: silent sockets, password guesses, reconnects after a restart, and races for one client id.
//!
//! `cargo xtask test --long storms::` runs the tests that take minutes. `cargo xtask perf storms` measures the delays.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Answer, Event, Packet};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Version, eventually};

/// The CPU time that the broker's hashing threads have used. The kernel's count is exact only once they sleep.
fn hashing_time(broker: &Broker) -> Duration {
    let tasks = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten().map(|task| task.path());
    let hashing =
        tasks.filter(|task| fs::read_to_string(task.join("comm")).is_ok_and(|name| name.starts_with("hash-")));
    let times = hashing.map(|task| {
        let read = |file| fs::read_to_string(task.join(file)).unwrap();
        eventually("a hashing thread sleeps", || read("status").contains("State:\tS").then_some(()));
        Duration::from_nanos(read("schedstat").split(' ').next().unwrap().parse().unwrap())
    });
    times.sum()
}

/// Whether the broker has closed the connection.
fn is_closed(mut socket: &TcpStream) -> bool {
    socket.set_nonblocking(true).unwrap();
    loop {
        match socket.read(&mut [0; 1024]) {
            Ok(0) => return true,
            // Skip anything that the broker sent before closing.
            Ok(_) => {}
            Err(error) => return error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }
}

#[test]
fn clients_log_in_while_silent_sockets_are_open() {
    let options =
        BrokerOptions::new().set("mqtt.connect_timeout_secs", 3600).set("limits.unauthenticated_per_address", 0);
    let broker = Broker::start(options);
    let ua = broker.user("ua");
    for link in Link::both() {
        let silent: Vec<TcpStream> = (0..300).map(|_| TcpStream::connect(broker.addr(&link)).unwrap()).collect();
        for n in 0..50 {
            let mut connect = ua.connect(Version::V5, &format!("good{n}"));
            connect.link = link.clone();
            broker.connect(&connect).accepted().0.disconnect();
        }
        assert!(!silent.iter().any(is_closed), "{link:?}: a silent socket was closed to make room");
    }
}

#[test]
fn silent_and_dripping_sockets_are_closed() {
    const SILENT: usize = 300;
    const DRIPPING: usize = 20;
    let options = BrokerOptions::new().set("mqtt.connect_timeout_secs", 2).set("limits.unauthenticated_per_address", 0);
    let broker = Broker::start(options);
    // Too long to be completed at one byte per poll.
    let connect = broker.user("ua").connect(Version::V311, &"d".repeat(10_000)).encode();
    let upgrade = format!("GET /{}", "d".repeat(10_000)).into_bytes();
    for link in Link::both() {
        let open = || TcpStream::connect(broker.addr(&link)).unwrap();
        let silent: Vec<TcpStream> = (0..SILENT).map(|_| open()).collect();
        let dripping: Vec<TcpStream> = (0..DRIPPING).map(|_| open()).collect();
        let mut bytes = if matches!(link, Link::Tcp) { connect.iter() } else { upgrade.iter() };
        eventually("all sockets are closed", || {
            let byte = *bytes.next().unwrap();
            for mut socket in &dripping {
                // The broker may have closed the connection already.
                let _ = socket.write_all(&[byte]);
            }
            silent.iter().chain(&dripping).all(is_closed).then_some(())
        });
    }
    eventually("each counts as a timeout", || {
        let timeouts = broker.rest.metric("ciqadamq_auth_silent_closed_total", &["timeout"])
            + broker.rest.metric("ciqadamq_gate_handshake_failures_total", &["timeout"]);
        (timeouts == (2 * (SILENT + DRIPPING)) as f64).then_some(())
    });
}

#[test]
fn unauthenticated_connections_are_bounded_in_total_and_by_address() {
    for (key, reason) in [
        ("limits.unauthenticated_per_address", "unauthenticated_per_address"),
        ("limits.unauthenticated", "unauthenticated"),
    ] {
        let broker = Broker::start(BrokerOptions::new().set(key, 20).set("mqtt.connect_timeout_secs", 60));
        let ua = broker.user("ua");
        // Authenticated clients do not count.
        let mut clients: Vec<Client> =
            (0..30).map(|n| broker.client(&ua, Version::V5, &format!("client{n}"))).collect();
        for link in Link::both() {
            let sockets: Vec<TcpStream> = (0..50).map(|_| TcpStream::connect(broker.addr(&link)).unwrap()).collect();
            eventually("those over the bound are closed", || {
                (sockets.iter().filter(|socket| is_closed(socket)).count() >= 30).then_some(())
            });
            // The others stay open until their timeout.
            let open = sockets.iter().filter(|socket| !is_closed(socket)).count();
            assert!((1..=20).contains(&open), "{open} of {link:?} are open");
        }
        assert!(clients.iter_mut().all(Client::ping));
        assert!(broker.rest.metric("ciqadamq_auth_silent_closed_total", &[reason]) >= 30.0, "{reason}");
        assert!(broker.rest.metric("ciqadamq_gate_refused_total", &[]) >= 30.0);
        eventually("a new client gets in", || {
            let connect = Connect::new(Version::V5, Link::Tcp, "new").login(&ua.username, &ua.password);
            broker.connect(&connect).is_accepted().then_some(())
        });
    }
}

#[test]
fn a_flood_of_wrong_passwords_spares_a_good_login_and_messages() {
    guesses(40, 25);
}

#[test]
#[ignore = "tries 100,000 passwords"]
fn a_long_flood_of_wrong_passwords_from_200_connections_spares_a_good_login_and_messages() {
    guesses(200, 500);
}

/// Uses the default hash cost and the default login throttling.
fn guesses(guessers: usize, guesses_each: usize) {
    let broker = Broker::start(BrokerOptions::new().minimal());
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    let mut watcher = broker.watch();
    let mut talker = broker.client(&ub, Version::V5, "talker");
    broker.client(&ua, Version::V5, "good").disconnect();
    let before = broker.resident_kb();
    let mut peak = before;
    thread::scope(|scope| {
        let guess = |guesser: usize| {
            let broker = &broker;
            scope.spawn(move || {
                for n in 0..guesses_each {
                    // Most names are unknown, because each guess at an existing one takes seconds.
                    let name = if n % 25 == 0 { "ua-token".into() } else { format!("nobody{guesser}-{n}") };
                    let connect = Connect::new(Version::COMMON[n % 2], Link::Tcp, format!("g{guesser}-{n}"));
                    assert!(!broker.connect(&connect.login(&name, format!("guess{n}"))).is_accepted());
                    thread::sleep(Duration::from_millis(20));
                }
            })
        };
        let guessing: Vec<_> = (0..guessers).map(guess).collect();
        loop {
            broker.connect(&ua.connect(Version::V5, "good")).accepted().0.disconnect();
            talker.publish_ok("chatsync", "hello", 1);
            watcher.expect("chatsync", "hello");
            peak = peak.max(broker.resident_kb());
            if guessing.iter().all(|guesser| guesser.is_finished()) {
                break;
            }
        }
    });
    if let (Some(before), Some(peak)) = (before, peak) {
        // The margin covers one hash of 9 MiB for each core, the waiting logins, and the sockets.
        assert!(peak < before + 96 * 1024, "{before} KB grew to {peak} KB");
    }
    assert!(broker.rest.metric("ciqadamq_auth_logins_total", &["braked"]) > 0.0);
}

/// A client of the storm. It retries with pauses until it is connected.
enum Coming {
    /// The client tries again at this time.
    Away(Instant),
    Asked(Box<Client>, Instant),
    In(Box<Client>),
}

impl Coming {
    /// How long a client waits for CONNACK.
    const PATIENCE: Duration = Duration::from_secs(10);

    /// Advances the client by one step. `pause` is the wait after a failure.
    fn step(self, broker: &Broker, connect: &Connect, pause: Duration) -> Self {
        match self {
            Self::Away(until) if Instant::now() < until => Self::Away(until),
            Self::Away(_) => match Client::open(connect, broker.tcp) {
                Ok(mut client) => {
                    client.send(&connect.encode());
                    Self::Asked(Box::new(client), Instant::now())
                }
                Err(_) => Self::Away(Instant::now() + pause),
            },
            Self::Asked(mut client, since) => match client.next(Duration::from_micros(100)) {
                Event::Packet(Packet::Connack { code: 0, .. }) => Self::In(client),
                Event::Timeout if since.elapsed() < Self::PATIENCE => Self::Asked(client, since),
                _ => Self::Away(Instant::now() + pause),
            },
            Self::In(client) => Self::In(client),
        }
    }
}

/// After a restart, all clients reconnect at once, and retry until they are accepted. The test runs with a pepper, so
/// that the verifiers are on disk, and without one, so that every password must be hashed.
#[test]
#[ignore = "takes minutes, and wants the machine for itself and 11,000 open files"]
fn ten_thousand_clients_that_reconnect_at_once_are_all_accepted() {
    const USERS: usize = 2_000;
    const CLIENTS: usize = 10_000;
    const THREADS: usize = 16;
    for pepper in [Some("0123456789abcdef0123456789abcdef"), None] {
        // Remove the limit per address, because all clients have the same address here.
        let mut options = BrokerOptions::new().minimal().set("limits.unauthenticated_per_address", 0);
        if let Some(pepper) = pepper {
            options = options.set("auth.pepper", pepper);
        }
        let mut broker = Broker::start(options);
        let names: Vec<String> = (0..USERS).map(|n| format!("u{n}")).collect();
        let accounts: Vec<_> = thread::scope(|scope| {
            let parts: Vec<_> = names
                .chunks(USERS.div_ceil(THREADS))
                .map(|part| {
                    let broker = &broker;
                    scope.spawn(move || part.iter().map(|name| broker.user(name)).collect::<Vec<_>>())
                })
                .collect();
            parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
        });
        // Every user logs in once before the restart.
        thread::scope(|scope| {
            for part in accounts.chunks(USERS.div_ceil(THREADS)) {
                let broker = &broker;
                scope.spawn(move || {
                    for account in part {
                        broker.client(account, Version::V5, &format!("{}-first", account.userid)).disconnect();
                    }
                });
            }
        });
        broker.restart();
        let begun = Instant::now();
        let tries = AtomicU32::new(0);
        let clients: Vec<_> = thread::scope(|scope| {
            let parts: Vec<_> = (0..THREADS)
                .map(|thread| {
                    let (broker, accounts, tries) = (&broker, &accounts, &tries);
                    scope.spawn(move || {
                        let mut clients: Vec<_> = (thread..CLIENTS)
                            .step_by(THREADS)
                            .map(|n| {
                                let connect = accounts[n % USERS].connect(Version::COMMON[n % 2], &format!("c{n}"));
                                // Each client waits between 0.5 and 1.5 s before a retry.
                                let pause = Duration::from_millis(500 + (n as u64 * 7919) % 1_000);
                                (connect, pause, Some(Coming::Away(begun)))
                            })
                            .collect();
                        let is_out = |coming: &Option<Coming>| !matches!(coming, Some(Coming::In(_)));
                        while clients.iter().any(|(.., coming)| is_out(coming)) {
                            assert!(begun.elapsed() < Duration::from_secs(240), "they are not in");
                            for (connect, pause, coming) in &mut clients {
                                let was_away = matches!(coming, Some(Coming::Away(_)));
                                *coming = coming.take().map(|coming| coming.step(broker, connect, *pause));
                                let asks = was_away && matches!(coming, Some(Coming::Asked(..)));
                                tries.fetch_add(u32::from(asks), Ordering::Relaxed);
                            }
                        }
                        clients
                    })
                })
                .collect();
            parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
        });
        let took = begun.elapsed();
        let tries = tries.into_inner();
        let resident = broker.resident_kb();
        let closed = broker.rest.metric("ciqadamq_auth_silent_closed_total", &[]);
        println!(
            "pepper {}: {CLIENTS} in after {took:?}, {tries} tries, {closed} closed meanwhile, resident {resident:?} KB",
            pepper.is_some()
        );
        assert_eq!(clients.len(), CLIENTS);
        // All clients are still connected.
        let left: Vec<_> = clients
            .into_iter()
            .filter_map(|(connect, _, coming)| match coming {
                Some(Coming::In(mut client)) => (!client.ping()).then_some(connect.client_id),
                _ => unreachable!("all are in"),
            })
            .collect();
        assert!(left.is_empty(), "{} did not stay: {left:?}", left.len());
    }
}

/// Compares CPU times. On a busy machine, one of these hashes can outlast the default deadline of a waiting login.
#[test]
fn no_password_is_hashed_for_clients_that_are_gone() {
    const LEAVING: usize = 100;
    let options = BrokerOptions::new()
        .set("auth.cache_ttl_secs", 0)
        .set("auth.hash_concurrency", 1)
        .set("auth.hash_deadline_secs", 60)
        .set("auth.argon2.m_cost", 65_536)
        .set("auth.argon2.t_cost", 4);
    let broker = Broker::start(options);
    let ua = broker.user("ua");
    for link in Link::both() {
        let before = broker.rest.metric("ciqadamq_auth_logins_total", &["gone"]);
        let at_start = hashing_time(&broker);
        for n in 0..LEAVING {
            let mut connect = ua.connect(Version::COMMON[n % 2], &format!("leaving{n}"));
            connect.link = link.clone();
            let mut client = Client::open(&connect, broker.addr(&link)).unwrap();
            client.send(&connect.encode());
            client.cut();
        }
        eventually("most are noticed", || {
            let gone = broker.rest.metric("ciqadamq_auth_logins_total", &["gone"]) - before;
            (gone > LEAVING as f64 / 2.0).then_some(())
        });
        let for_leaving = hashing_time(&broker) - at_start;
        // The abandoned logins do not count against the user.
        assert!(broker.client(&ua, Version::V5, "staying").ping());
        let for_one = hashing_time(&broker) - at_start - for_leaving;
        // An idle thread may begin a hash before the broker notices that its client has left.
        assert!(for_leaving < for_one * 20, "{link:?}: {for_leaving:?} for those who left, {for_one:?} for one login");
    }
}

/// Compares the CPU time of the hashing threads. The time until CONNACK also depends on what else the machine runs.
#[test]
fn an_unknown_user_costs_as_much_time_as_a_wrong_password() {
    const GUESSES: u32 = 30;
    let options = BrokerOptions::new().set("auth.argon2.m_cost", 4096).set("auth.argon2.t_cost", 2);
    let broker = Broker::start(options);
    let ua = broker.user("ua");
    let (mut unknown, mut wrong) = (Duration::ZERO, Duration::ZERO);
    for n in 0..GUESSES {
        for (name, total) in [("nobody", &mut unknown), (ua.username.as_str(), &mut wrong)] {
            // A repeated password would be refused without a hash.
            let connect = Connect::new(Version::V5, Link::Tcp, "guesser").login(name, format!("guess{n}"));
            let before = hashing_time(&broker);
            broker.connect(&connect).refused();
            *total += hashing_time(&broker) - before;
        }
    }
    assert_eq!(broker.rest.metric("ciqadamq_auth_logins_hashed_total", &[]), f64::from(2 * GUESSES));
    println!("unknown user {unknown:?}, wrong password {wrong:?}");
    let ratio = unknown.as_secs_f64() / wrong.as_secs_f64();
    assert!((0.7..1.4).contains(&ratio), "unknown {unknown:?}, wrong {wrong:?}");
}

/// Two users send CONNECT with one client id at the same moment, two thousand times. The metrics must show that both
/// defences acted: the check at CONNECT, and the guard under the lock, for pairs that passed that check before either
/// had a session.
///
/// Both were verified by removing them. Without the first, no session is shared, but this test and those in `ownership`
/// fail. Without the second, both users connect in the first pair of nearly every team.
#[test]
fn two_users_who_want_one_client_id_never_share_a_session() {
    const PAIRS: u32 = 2000;
    const TEAMS: u32 = 20;
    // Both logins are hashed concurrently, so they are decided at about the same moment.
    let options = BrokerOptions::new()
        .set("auth.cache_ttl_secs", 0)
        .set("auth.hash_concurrency", 2 * i64::from(TEAMS))
        .set("auth.argon2.m_cost", 256);
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    let accounts = [broker.user("ua"), broker.user("ub")];
    let won = [AtomicU32::new(0), AtomicU32::new(0)];
    // Counts refusals that give the reason, and refusals that ask for a retry.
    let refused = [AtomicU32::new(0), AtomicU32::new(0)];
    thread::scope(|scope| {
        for team in 0..TEAMS {
            let (broker, accounts, won, refused, root) = (&broker, &accounts, &won, &refused, &root);
            scope.spawn(move || {
                let mut backend = broker.client(root, Version::V5, &format!("root{team}"));
                for round in 0..PAIRS / TEAMS {
                    let version = Version::COMMON[(round / 2) as usize % 2];
                    let id = format!("dev{team}-{round}");
                    let mut sockets: Vec<(Client, Vec<u8>)> = accounts
                        .iter()
                        .map(|account| {
                            let connect = account.connect(version, &id);
                            let connect = if round % 3 == 0 { connect } else { connect.persistent(600) };
                            (Client::open(&connect, broker.tcp).unwrap(), connect.encode())
                        })
                        .collect();
                    let first = (round % 2) as usize;
                    for at in [first, 1 - first] {
                        let (client, packet) = &mut sockets[at];
                        client.send(packet);
                    }
                    let answers: Vec<Answer> = sockets.into_iter().map(|(client, _)| client.connack()).collect();
                    assert!(answers.iter().filter(|a| a.is_accepted()).count() <= 1, "{id}: both are in");
                    for (at, answer) in answers.into_iter().enumerate() {
                        if let Answer::Refused(code) = &answer {
                            refused[usize::from(*code != version.pick(0x87, 5))].fetch_add(1, Ordering::Relaxed);
                        }
                        let Answer::Accepted(mut client, connack) = answer else { continue };
                        won[at].fetch_add(1, Ordering::Relaxed);
                        assert!(!connack.session_present, "{id}");
                        let own = &accounts[at].userid;
                        client.subscribe(&[&format!("+/{own}/#")]);
                        for account in accounts {
                            backend.publish_ok(&format!("chat/{}/x", account.userid), &account.userid, 0);
                        }
                        backend.publish_ok(&format!("end/{own}"), &id, 1);
                        let got = client.until(&format!("end/{own}"), &id);
                        let own_only = got.iter().all(|message| message.topic.contains(own.as_str()));
                        assert!(own_only, "{id}: {got:?}");
                        assert!(client.ping(), "{id}: kicked");
                        // Otherwise every later message is queued for this session too.
                        client.unsubscribe(&[&format!("+/{own}/#")]);
                        // Leave some persistent sessions offline. They must still belong to their owners.
                        if round % 10 == 1 && round % 3 != 0 {
                            client.disconnect();
                            let other = accounts[1 - at].connect(version, &id);
                            assert!(!broker.connect(&other).is_accepted(), "{id}: the offline session was taken");
                        } else {
                            client.cut();
                        }
                    }
                }
            });
        }
    });
    let [won, refused] = [won, refused].map(|counts| counts.map(AtomicU32::into_inner));
    let first_line = broker.rest.metric("ciqadamq_auth_logins_total", &["foreign_client_id"]);
    let second_line = broker.rest.metric("ciqadamq_auth_client_id_contested_total", &[]);
    println!(
        "won {won:?}, refused by the first line {first_line}, by the second {second_line}; told why or not {refused:?}"
    );
    assert!(won[0] + won[1] > PAIRS * 9 / 10, "hardly anybody gets in: {won:?}");
    assert!(first_line > 0.0, "the first line of defence did nothing");
    assert!(second_line > 0.0, "the second line of defence did nothing");
    assert!(f64::from(refused[1]) < second_line / 2.0, "the second line does not say why: {refused:?}");
}
