//! What a node of a given size holds, and the memory that it takes with a full store.

mod kinds;
mod peaks;
mod site;
mod upgrade;

use std::time::Instant;

use ciqadamq_tests::{Broker, Cgroup};

use self::kinds::{Kind, pictures, texts};
use self::site::{MIB, Phones, Site, preset, userid};

/// Sixty messages a day.
const MONTH: usize = 1800;

#[test]
fn the_smallest_preset_keeps_a_month_for_fifty_absent_devices() {
    let broker = Broker::start(preset(256, 1));
    let site = Site::of(&broker);
    site.leave_sessions(0..50, 1);
    site.publish(0..50 * MONTH, texts(50));
    site.assert_holds(50 * MONTH);
}

#[test]
fn pictures_fill_the_disks_part_and_a_smaller_size_deletes_none() {
    const PICTURES: usize = 340;
    let mut broker = Broker::start(preset(512, 2));
    let site = Site::of(&broker);
    site.leave_sessions(0..PICTURES, 1);
    site.publish(0..PICTURES, pictures(PICTURES));
    site.assert_holds(PICTURES);

    broker.set("preset.memory", "256MB");
    broker.set("preset.disk", "1GB");
    broker.restart();
    site.publish(0..10, pictures(PICTURES));
    let problem = broker.rest.wait_for_problem("limit_waits", "").to_string();
    assert!(problem.contains("mqtt.msg_max_bytes"), "{problem}");
    site.assert_holds(PICTURES + 10);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_1_gb_keeps_a_month_for_3000_absent_devices_beside_5000_connections() {
    const ABSENT: usize = 3000;
    let cgroup = Cgroup::with_memory(1024 * MIB);
    let phones = Phones::listen();
    let broker =
        Broker::start_with_files(phones.options(preset(1024, 20)).cgroup(&cgroup), Phones::install_certificate);
    let site = Site::of(&broker);
    site.leave_sessions(0..ABSENT, 1);
    let mut connected = phones.connect(&site.create_users(ABSENT..ABSENT + 5000));
    let began = Instant::now();
    site.publish(0..ABSENT * MONTH, texts(ABSENT));
    println!("a month has taken {:.0?}", began.elapsed());
    site.assert_holds(ABSENT * MONTH);
    site.report("a month", &broker, connected.len());

    site.fill(ABSENT * MONTH, 10_000, texts(ABSENT));
    assert!(site.report("the first drop", &broker, connected.len()) < 768 * MIB);
    assert!(connected.iter_mut().all(|phone| phone.ping()));
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_4_gb_keep_a_month_for_50_000_users() {
    const USERS: usize = 50_000;
    const ABSENT: usize = USERS / 5;
    let cgroup = Cgroup::with_memory(4096 * MIB);
    let phones = Phones::listen();
    let broker =
        Broker::start_with_files(phones.options(preset(4096, 50)).cgroup(&cgroup), Phones::install_certificate);
    let site = Site::of(&broker);
    // The other two devices of these users would have taken their messages, so they need not get any.
    for account in site.leave_sessions(0..ABSENT, 1).chunks(1000) {
        site.leave_further_sessions(account, 2, |userid| format!("chat/{userid}/x/#"));
    }
    let connections = Phones::within_open_files(USERS / 2);
    let online = site.leave_sessions(ABSENT..ABSENT + connections, 2);
    site.leave_sessions(ABSENT + connections..USERS, 3);
    let mut connected = phones.connect(&online);
    site.publish(0..ABSENT * MONTH, texts(ABSENT));
    site.assert_holds(ABSENT * MONTH);
    assert_eq!(site.sessions(), 3 * USERS);

    let peak = site.report("a month", &broker, connections);
    let missing = (USERS / 2 - connections) as u64 * Phones::CONNECTION_BYTES;
    assert!(peak + missing < 3072 * MIB);
    site.publish(0..1, |_| texts(USERS)(ABSENT));
    assert!(connected[0].message().topic.contains(&userid(ABSENT)));
    assert!(connected.iter_mut().all(|phone| phone.ping()));
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_disk_of_20_gb_keeps_8000_pictures() {
    const PICTURES: usize = 8000;
    let cgroup = Cgroup::with_memory(1024 * MIB);
    let broker = Broker::start(preset(1024, 20).cgroup(&cgroup));
    let site = Site::of(&broker);
    site.leave_sessions(0..PICTURES, 1);
    site.publish(0..PICTURES, pictures(PICTURES));
    site.assert_holds(PICTURES);
    assert!(site.report("8000 pictures", &broker, 0) < 768 * MIB);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_node_without_settings_refuses_messages_before_it_is_killed() {
    for kind in [Kind::Texts, Kind::Rooms] {
        let cgroup = Cgroup::with_memory(256 * MIB);
        let mut broker = Broker::start(ciqadamq_tests::BrokerOptions::new().cgroup(&cgroup));
        let site = Site::of(&broker);
        // A queue holds a thousand messages by default, so the store needs many.
        kind.fill(&site, 8000);
        let status = site.status();
        assert!(status["evicted"] == 0 && status["memory_limit_derived"] == true, "{status}");
        assert!(site.ratio("memory_bytes") > 0.98, "{status}");
        site.report(&format!("{kind:?}"), &broker, 0);
        site.back_up(&broker);
        site.report("a backup", &broker, 0);
        broker.restart();
        site.report("a restart", &broker, 0);
        assert_eq!((cgroup.kills(), &site.status()["messages"]), (0, &status["messages"]));
    }
}
