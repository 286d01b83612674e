//! A backend whose name gets another address, or has a dead one.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;

use ciqadamq_tests::{Cluster, Site, SiteOptions, Zones, programs};

use super::*;

/// The backend's machine has this address beside [`Zones::CLIENTS`].
const SECOND: Ipv4Addr = Zones::address(101);
/// The broker closes a connection that is idle for ten times as long.
const TEXT_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn busy_nodes_follow_the_backends_name_to_a_new_address() {
    let mut backend = Backend::at(Zones::CLIENTS);
    let cluster = start_site(&backend);
    backend.start_gunicorn(&[]);
    // Only the broker closes a connection.
    backend
        .start_proxy_on(&[backend.addr, SocketAddr::from((SECOND, backend.addr.port()))], "keepalive_requests 9999;");
    let mut sent = publish(&cluster[1], 0..1, &numbers(0..1));
    wait_for_texts(&backend, &cluster[1], &sent);

    set_addresses(&cluster, &[SECOND]);
    let has_moved = || backend.responses().iter().rev().take(10).all(|response| response.server == SECOND);
    for lane in (1..).take_while(|_| !has_moved()) {
        assert!(lane < 300, "the old address still gets requests");
        sent.extend(publish(&cluster[1], lane..lane + 1, &numbers(0..1)));
        thread::sleep(TEXT_INTERVAL);
    }
    assert_eq!(wait_for_texts(&backend, &cluster[1], &sent), 0);
    assert_eq!(backend.responses()[0].server, Zones::CLIENTS);
    assert!(cluster.nodes().iter().all(|node| failed_requests(node, TEXTS) == 0));
}

#[test]
fn nodes_do_not_try_a_dead_address_for_each_connection() {
    const TEXT_COUNT: usize = 20;
    let mut backend = Backend::at(Zones::CLIENTS);
    let cluster = start_site(&backend);
    run("iptables", &format!("-w -A INPUT -d {SECOND} -j DROP"));
    set_addresses(&cluster, &[SECOND, Zones::CLIENTS]);
    backend.start_gunicorn(&[]);
    backend.start_proxy("keepalive_timeout 0;");

    let sent = publish(&cluster[1], 0..1, &numbers(0..TEXT_COUNT));
    assert_eq!(wait_for_texts(&backend, &cluster[1], &sent), 0);
    let connections: BTreeSet<_> = backend.responses().iter().map(|response| response.connection).collect();
    assert!(connections.len() >= TEXT_COUNT, "{connections:?}");
    let rule = run("iptables", "-w -nvx -L INPUT 1");
    let attempts: usize = rule.split_whitespace().next().unwrap().parse().unwrap();
    // Each node may try it, because the queue moves if its reader lags on a busy machine.
    assert!((1..TEXT_COUNT / 2).contains(&attempts), "the dead address has got {attempts} packets");
}

#[test]
fn nodes_that_have_never_posted_take_over_while_the_dns_is_dead() {
    let mut backend = Backend::at(Zones::CLIENTS);
    let mut cluster = start_site(&backend);
    cluster.wait_session_voters(&[1, 2, 3]);
    backend.start_gunicorn(&[]);
    backend.start_proxy("");
    let reading = reading_node(&cluster[1], TEXTS);
    let other = reading % 3 + 1;
    cluster.site().name_servers.iter().for_each(|name_server| name_server.silence());
    cluster.kill(reading);

    let sent = publish(&cluster[other], 0..1, &numbers(0..3));
    assert_eq!(wait_for_texts(&backend, &cluster[other], &sent), 0);
}

/// Starts nodes that know the backend by its name, and that have a route to [`SECOND`].
#[track_caller]
fn start_site(backend: &Backend) -> Cluster {
    let url = format!("http://{}:{}/events", Site::BACKEND_HOST, backend.addr.port());
    let mut cluster = Cluster::prepare_site(&SiteOptions::default(), |_| options(&url, Form::Single));
    run("ip", &format!("address add {SECOND} dev lo"));
    for node in cluster.ids() {
        let add_route = || Ok(run("ip", &format!("route add {SECOND} via {}", Zones::CLIENTS)));
        cluster.zones().unwrap().inside(node, add_route).unwrap();
    }
    cluster.launch();
    reading_node(&cluster[1], TEXTS);
    cluster
}

fn set_addresses(cluster: &Cluster, addresses: &[Ipv4Addr]) {
    for name_server in &cluster.site().name_servers {
        name_server.set_addresses(Site::BACKEND_HOST, addresses);
    }
}

/// Runs a program in the thread's network namespace, which ends with the site.
#[track_caller]
fn run(program: &str, arguments: &str) -> String {
    programs::output(programs::find(program).args(arguments.split(' ')))
}
