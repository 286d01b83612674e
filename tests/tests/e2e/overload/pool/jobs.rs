//! Bulk jobs get no node killed and lose nothing, and a chat goes on beside them.
//!
//! The long checks print the waits of the chat and the rates of the jobs. Run them with a release build.

use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::BrokerOptions;
use serde_json::json;

use super::MIB;
use super::archive::Archive;
use super::chat::{Chat, OnDrop};
use super::loads::{Batches, Loads, users};
use super::requests::{Connection, Framing};
use super::site::{Limit, Site};

const SIZES: [u64; 2] = [256, 1024];
const BATCHES: Batches = Batches { threads: 128, messages: 100, message_bytes: 40_000, framing: Framing::Length };
const PHOTOS: Batches = Batches { threads: 400, messages: 1, message_bytes: 1_000_000, ..BATCHES };
const HALF_A_MINUTE: Duration = Duration::from_secs(30);

/// Runs a job for this long, and checks the site afterwards. The archive reads meanwhile, so that the disk does not fill.
fn run(site: &Site, time: Duration, job: impl FnOnce(&Loads<'_>)) {
    let archive = Archive::subscribe(site);
    let mut chat = Chat::start(site);
    let received = thread::scope(|scope| {
        let reader = scope.spawn(|| archive.read(site));
        let jobs = OnDrop(|| archive.complete());
        chat.beside(|| job(&Loads { site, archive: &archive, until: Instant::now() + time }));
        drop(jobs);
        reader.join().unwrap()
    });
    println!("the archive has all {received} messages; {} connections shed", site.metric("ciqadamq_queues_shed_total"));
    site.assert_within_limit();
}

/// Lets phones publish to the archive.
fn with_uploads(options: BrokerOptions) -> BrokerOptions {
    options.set("acl.publish_topics", ["chatsync/{userid}", "bulk/{userid}"])
}

#[test]
fn requests_of_more_than_the_memory_take_turns_with_or_without_a_length() {
    let site = Site::single(256, Limit::Configured);
    run(&site, Duration::ZERO, |loads| {
        for framing in [Framing::Length, Framing::Chunks] {
            loads.post(Batches { threads: 24, messages: 8, message_bytes: 500_000, framing });
        }
    });
    assert!(site.metric("ciqadamq_memory_pool_waits_total") > 0.0);
}

#[test]
fn amqp_messages_that_are_larger_than_the_pool_pass_one_at_a_time() {
    let site = Site::single(320, Limit::Configured);
    run(&site, Duration::ZERO, |loads| loads.publish_over_amqp(12, 15_000_000));
}

#[test]
fn the_other_nodes_take_a_job_within_their_limits_too() {
    let site = Site::start(3, 256, Limit::Configured, |options| options);
    run(&site, Duration::ZERO, |loads| {
        loads.post(Batches { threads: 24, messages: 8, message_bytes: 500_000, ..BATCHES })
    });
}

#[test]
fn a_small_leader_takes_the_largest_messages_of_all_three_nodes() {
    let site = Site::start(3, 320, Limit::Configured, |options| options);
    run(&site, Duration::ZERO, |loads| loads.publish_over_amqp(9, 15_000_000));
    for node in (0..3).map(|number| site.node(number)) {
        let peak_mebibytes = (node.peak_kb().unwrap() - node.program_kb().unwrap()) >> 10;
        println!("{peak_mebibytes} MiB without the program");
        assert!(peak_mebibytes < 200);
    }
}

#[test]
fn a_worker_that_fills_the_memory_of_slow_receivers_stays_connected() {
    let site = Site::single(256, Limit::Configured);
    let users = users(&site, "receiver", 120);
    run(&site, Duration::ZERO, |loads| loads.send_pictures(&users, 120, 2_000_000));
    assert!(site.metric("ciqadamq_queues_shed_total") > 0.0);
}

mod in_a_cgroup {
    use super::*;

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn three_nodes_take_the_batches_of_128_threads() {
        for mebibytes in SIZES {
            run(&Site::start(3, mebibytes, Limit::Cgroup, |options| options), HALF_A_MINUTE, |loads| {
                loads.post(BATCHES)
            });
        }
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_chat_goes_on_beside_the_batches_of_128_threads() {
        for mebibytes in SIZES {
            run(&Site::single(mebibytes, Limit::Cgroup), HALF_A_MINUTE, |loads| loads.post(BATCHES));
        }
    }

    /// A node of 2.8.0 survives this one, so its rate can be compared.
    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_node_with_memory_to_spare_takes_the_batches_of_128_threads() {
        run(&Site::single(4096, Limit::Cgroup), HALF_A_MINUTE, |loads| loads.post(BATCHES));
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_node_takes_400_photos_over_rest_and_batches_without_a_length() {
        for mebibytes in SIZES {
            run(&Site::single(mebibytes, Limit::Cgroup), Duration::ZERO, |loads| {
                loads.post(PHOTOS);
                loads.post(Batches { framing: Framing::Chunks, ..BATCHES });
            });
        }
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_node_takes_the_photos_of_400_phones() {
        for mebibytes in SIZES {
            let site = Site::start(1, mebibytes, Limit::Cgroup, with_uploads);
            let (users, all) = (users(&site, "phone", 400), Barrier::new(400));
            let wait_for_all = || {
                all.wait();
            };
            run(&site, Duration::ZERO, |loads| {
                loads.upload_photos(&users, 400, 1_000_000, wait_for_all);
            });
        }
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn thirty_amqp_backends_each_publish_15_megabytes() {
        for mebibytes in SIZES {
            run(&Site::single(mebibytes, Limit::Cgroup), HALF_A_MINUTE, |loads| {
                loads.publish_over_amqp(30, 15_000_000)
            });
        }
    }

    /// Once it is routed, such a request takes over twenty times its size.
    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_node_takes_batches_with_lists_of_short_userids() {
        let site = Site::single(256, Limit::Cgroup);
        let userids: Vec<_> = (0..680).map(|number| format!("{number:03}")).collect();
        let message = json!({"topic": "chat/{userid}/texts", "qos": 1, "payload": "hello", "userids": userids});
        let body = json!({"messages": vec![message; 1000]}).to_string();
        run(&site, Duration::ZERO, |_| {
            thread::scope(|scope| {
                for _ in 0..6 {
                    let mut backend = Connection::open(&site.node(0).rest).unwrap();
                    let body = body.as_bytes();
                    scope.spawn(move || assert_eq!(backend.publish(body, Framing::Length).unwrap().status, 200));
                }
            });
        });
    }

    /// Each connection has been fast alone, so the kernel would give it megabytes for the time in which it waits.
    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn the_sockets_of_a_hundred_waiting_amqp_backends_raise_no_alarm() {
        let site = Site::single(256, Limit::Cgroup);
        run(&site, HALF_A_MINUTE, |loads| loads.publish_over_amqp(100, 8_000_000));
        assert!(!site.node(0).log().contains("memory alarm"));
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn a_worker_sends_700_slow_receivers_a_picture_each() {
        for mebibytes in SIZES {
            let site = Site::single(mebibytes, Limit::Cgroup);
            let users = users(&site, "receiver", 700);
            run(&site, Duration::ZERO, |loads| loads.send_pictures(&users, 700, 1_000_000));
        }
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn one_amqp_publisher_outruns_a_fast_disk() {
        for mebibytes in SIZES {
            let site = Site::start(1, mebibytes, Limit::Cgroup, |options| options.set("mqtt.durability", "interval"));
            run(&site, HALF_A_MINUTE, |loads| loads.publish_over_amqp(1, 1_000_000));
        }
    }

    #[test]
    #[ignore = "needs the right to create a cgroup"]
    fn another_process_and_the_uploads_of_80_phones_stop_no_text() {
        const PROGRAM: &str = "import sys; open(sys.argv[1], 'w').write('0'); held = b'x' * int(sys.argv[2]); \
                               print(flush=True); sys.stdin.read()";
        for mebibytes in SIZES {
            let site = Site::start(1, mebibytes, Limit::Cgroup, with_uploads);
            let (users, all) = (users(&site, "phone", 80), Barrier::new(81));
            let wait_for_neighbour = || {
                all.wait();
                all.wait();
            };
            run(&site, Duration::ZERO, |loads| {
                thread::scope(|scope| {
                    let phones =
                        scope.spawn(|| loads.upload_photos(&users, 80, mebibytes as usize * 1000, wait_for_neighbour));
                    all.wait();
                    // The allocator returns the memory of the logins meanwhile.
                    thread::sleep(Duration::from_secs(3));
                    let used_bytes = site.metric("ciqadamq_memory_used_bytes") as u64;
                    let filled_bytes = mebibytes * MIB / 100 * 86 - used_bytes - 4 * MIB;
                    let mut neighbour = Command::new("python3")
                        .args(["-c", PROGRAM])
                        .arg(site.cgroups[0].members_file())
                        .arg(filled_bytes.to_string())
                        .stdin(Stdio::piped())
                        .stdout(Stdio::piped())
                        .spawn()
                        .unwrap();
                    std::io::Read::read_exact(neighbour.stdout.as_mut().unwrap(), &mut [0]).unwrap();
                    all.wait();
                    phones.join().unwrap();
                    assert!(neighbour.wait().unwrap().success());
                });
            });
        }
    }

    fn all_at_once(nodes: usize, mebibytes: u64) {
        let site = Site::start(nodes, mebibytes, Limit::Cgroup, |options| options);
        let users = users(&site, "receiver", 700);
        // The weekly run has the time for this. A quicker look sets the variable.
        let secs = std::env::var("CIQADAMQ_TEST_JOB_SECS").map_or(300, |secs| secs.parse().unwrap());
        run(&site, Duration::from_secs(secs), |loads| {
            thread::scope(|scope| {
                scope.spawn(|| loads.post(BATCHES));
                scope.spawn(|| loads.publish_over_amqp(30, 15_000_000));
                scope.spawn(|| loads.send_pictures(&users, 700, 1_000_000));
            });
        });
    }

    #[test]
    #[ignore = "takes five minutes, and needs the right to create a cgroup"]
    fn all_jobs_at_once_on_three_nodes_of_256_mib() {
        all_at_once(3, 256);
    }

    #[test]
    #[ignore = "takes five minutes, and needs the right to create a cgroup"]
    fn all_jobs_at_once_on_three_nodes_of_1_gib() {
        all_at_once(3, 1024);
    }

    #[test]
    #[ignore = "takes five minutes, and needs the right to create a cgroup"]
    fn all_jobs_at_once_on_one_node_of_256_mib() {
        all_at_once(1, 256);
    }
}
