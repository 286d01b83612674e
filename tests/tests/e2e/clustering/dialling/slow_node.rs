//! A node with little CPU time and an expensive key.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ciqadamq_tests::openssl::site_certificate;
use ciqadamq_tests::{Broker, BrokerOptions, Cgroup, Cluster, SiteOptions};

use super::{CUT, opened_connections, wait_for_delivery};

#[test]
#[ignore = "needs cgroup v1 and an idle machine"]
fn a_node_with_rsa_4096_in_a_cgroup_of_a_tenth_of_a_core_returns_after_a_cut() {
    let plan = SiteOptions { tls: site_certificate(4096), ..SiteOptions::default() };
    let mut cluster = Cluster::prepare_site(&plan, |_| BrokerOptions::new());
    cluster.launch();
    let root = cluster[1].superuser("root");
    wait_for_delivery(&cluster, &root, 3, 1);
    // A debug build needs more than a tenth of a core for its probes.
    let cores = f64::max(0.1, 3.0 * cores_in_use(&cluster[3]));
    let cgroup = Cgroup::with_cpu(cores);
    fs::write(cgroup.members_file(), cluster[3].pid().to_string()).unwrap();

    for nodes in [&[3][..], &[1, 2, 3], &[3]] {
        cluster.cut_off_for(nodes, CUT);
        let mended = Instant::now();
        let before = opened_connections(&cluster);
        wait_for_delivery(&cluster, &root, 3, 1);
        let connections = opened_connections(&cluster) - before;
        println!("{cores:.2} cores, cut of {nodes:?}: back after {:?} and {connections} connections", mended.elapsed());
    }
    cluster.kill(3);
}

fn cores_in_use(node: &Broker) -> f64 {
    const TICKS_A_SECOND: f64 = 100.0;
    let ticks = || {
        let stat = fs::read_to_string(format!("/proc/{}/stat", node.pid())).unwrap();
        stat.split(' ').skip(13).take(2).map(|field| field.parse::<f64>().unwrap()).sum::<f64>()
    };
    let period = Duration::from_secs(3);
    let before = ticks();
    sleep(period);
    (ticks() - before) / TICKS_A_SECOND / period.as_secs_f64()
}
