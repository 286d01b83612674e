//! Real brokers with the chart's configuration, in pods with IPv6, IPv4 or both. Each pod is a network namespace.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::process::{Child, Command};
use std::time::Duration;
use std::{panic, thread};

use ciqadamq_tests::programs::{run, text};
use ciqadamq_tests::{Broker, Version, eventually_within, happens_within, in_namespace, request};
use serde_json::json;
use tempfile::TempDir;

use super::{configuration, render};

const TOKEN: &str = "a-token-that-all-pods-of-this-test-have";
const START: Duration = Duration::from_secs(90);
/// MQTT, WebSocket, the API and AMQP.
const PORTS: [u16; 4] = [1883, 8083, 8090, 5672];

#[test]
fn three_nodes_form_a_cluster_with_only_ipv6() {
    in_namespace(|| {
        create_bridge();
        let mut config = config_for(3);
        for id in 1..=3 {
            config = config.replace(&format!("ciqadamq-{id}.ciqadamq-nodes"), &format!("[fd00::{id}]"));
        }
        let pods = [1, 2, 3].map(|id| Pod::start(id, &[&format!("fd00::{id}/64 nodad")], &config, Kernel::Ipv6Only));
        let nodes = [1, 2, 3].map(|id| pods[id - 1].check(&format!("fd00::{id}")));

        let root = nodes[0].superuser("root");
        let mut receiver = nodes[1].client(&root, Version::V5, "receiver");
        receiver.subscribe(&["updates"]);
        nodes[2].client(&root, Version::V5, "sender").publish_ok("updates", "hello", 1);
        assert_eq!(receiver.message().text(), "hello");
    });
}

#[test]
fn a_pod_with_both_families_serves_both_and_reports_plain_ipv4_addresses() {
    in_namespace(|| {
        create_bridge();
        let pod = Pod::start(1, &["fd00::1/64 nodad", "192.0.2.1/24"], &config_for(1), Kernel::Ipv6Only);
        pod.check("fd00::1");
        let node = pod.check("192.0.2.1");
        let _client = node.client(&node.superuser("root"), Version::V5, "phone");
        let said = node.rest.get("/api/v1/sessions").text() + &pod.log();
        assert!(said.contains("192.0.2.254") && !said.contains("::ffff:"), "{said}");
    });
}

#[test]
fn the_preset_listens_on_the_same_addresses() {
    let addresses = |preset: &str| {
        let manifests = render(&json!({"replicas": 3, "preset": preset}));
        let listeners =
            configuration(&manifests).lines().filter(|line| line.contains("[::]") && !line.contains("raft"));
        listeners.map(String::from).collect::<Vec<_>>()
    };
    assert_eq!(addresses("chat"), addresses(""));
    assert_eq!(addresses("chat").len(), 4);
}

#[test]
fn a_pod_without_ipv6_serves_ipv4() {
    in_namespace(|| {
        create_bridge();
        let config = config_for(1);
        for (id, kernel) in [(1, Kernel::Ipv6Disabled), (2, Kernel::WithoutIpv6)] {
            Pod::start(id, &[&format!("192.0.2.{id}/24")], &config, kernel).check(&format!("192.0.2.{id}"));
        }
    });
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kernel {
    /// An IPv6 socket serves no IPv4 by default.
    Ipv6Only,
    /// IPv6 sockets exist, but no IPv6 address does, not even `::1`.
    Ipv6Disabled,
    /// No IPv6 socket can be created.
    WithoutIpv6,
}

struct Pod {
    dir: TempDir,
    network: File,
    kernel: Kernel,
    id: usize,
    broker: Option<Child>,
}

impl Pod {
    fn start(id: usize, addresses: &[&str], config: &str, kernel: Kernel) -> Self {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("ciqadamq.toml"), config.replace("/var/lib/ciqadamq", "data")).unwrap();
        let machine = own_network();
        let network = on_own_thread(|| {
            // SAFETY: the call takes no pointer, and affects only this thread.
            assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0);
            let setting = if kernel == Kernel::Ipv6Only { "bindv6only" } else { "conf/all/disable_ipv6" };
            fs::write(format!("/proc/sys/net/ipv6/{setting}"), "1").unwrap();
            let machine = format!("/proc/{}/fd/{}", std::process::id(), machine.as_raw_fd());
            run("ip", &format!("link add name eth0 type veth peer name pod{id} netns {machine}"));
            addresses.iter().for_each(|address| run("ip", &format!("address add {address} dev eth0")));
            run("ip", "link set dev lo up");
            run("ip", "link set dev eth0 up");
            own_network()
        });
        run("ip", &format!("link set dev pod{id} master pods up"));
        let mut pod = Self { dir, network, kernel, id, broker: None };
        let log = File::create(pod.dir.path().join("log")).unwrap();
        pod.broker = Some(pod.inside(|| pod.command().stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()));
        pod
    }

    /// Does what the probes, the services, `kubectl port-forward` and `kubectl exec` do.
    #[track_caller]
    fn check(&self, address: &str) -> Broker {
        let address: IpAddr = address.parse().unwrap();
        let [tcp, ws, api, amqp] = PORTS.map(|port| SocketAddr::new(address, port));
        let is_ready = || request(api, "GET", "/ready", &[], None).is_ok_and(|response| response.status == 200);
        assert!(happens_within(START, is_ready), "{api} is not ready: {}", self.log());
        for listener in [tcp, ws, amqp] {
            assert!(TcpStream::connect(listener).is_ok(), "{listener}");
        }
        self.inside(|| PORTS.into_iter().for_each(|port| drop(TcpStream::connect(("127.0.0.1", port)).unwrap())));
        eventually_within(START, "`ciqadamq status` finds no problem", || {
            let status = self.inside(|| self.command().arg("status").output().unwrap());
            assert!(!text(&status).contains("no response from"), "{}", text(&status));
            status.status.success().then_some(())
        });
        Broker::external([tcp, ws, api], TOKEN)
    }

    fn command(&self) -> Command {
        let mut command = ciqadamq_tests::command(self.dir.path());
        command.env("CIQADAMQ_CONFIG", "ciqadamq.toml").env("NODE_ID", self.id.to_string()).env("API_TOKEN", TOKEN);
        command
    }

    fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        on_own_thread(|| {
            // SAFETY: the descriptor is open, and the call affects only this thread.
            assert_eq!(unsafe { libc::setns(self.network.as_raw_fd(), libc::CLONE_NEWNET) }, 0);
            if self.kernel == Kernel::WithoutIpv6 {
                refuse_ipv6_sockets();
            }
            work()
        })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        if let Some(broker) = &mut self.broker {
            // A broker that has ended has failed the test already.
            broker.kill().ok();
            broker.wait().ok();
        }
    }
}

fn config_for(replicas: u8) -> String {
    configuration(&render(&json!({"replicas": replicas, "amqp": {"enabled": true}}))).into()
}

fn create_bridge() {
    run("ip", "link add name pods address 02:00:00:00:00:01 up type bridge");
    run("ip", "address add fd00::fe/64 nodad dev pods");
    run("ip", "address add 192.0.2.254/24 dev pods");
}

fn own_network() -> File {
    File::open("/proc/thread-self/ns/net").unwrap()
}

fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(work).join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
}

/// Makes `socket` fail as in a kernel without IPv6, for this thread and the processes that it starts.
fn refuse_ipv6_sockets() {
    const CALL_OFFSET: u32 = 0;
    const FAMILY_OFFSET: u32 = if cfg!(target_endian = "little") { 16 } else { 20 };
    let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let load = |offset| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0);
    let skip_unless = |value, skipped| instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value, skipped);
    let finish = |verdict| instruction(libc::BPF_RET | libc::BPF_K, verdict, 0);
    let mut filter = [
        load(CALL_OFFSET),
        skip_unless(libc::SYS_socket as u32, 3),
        load(FAMILY_OFFSET),
        skip_unless(libc::AF_INET6 as u32, 1),
        finish(libc::SECCOMP_RET_ERRNO | libc::EAFNOSUPPORT as u32),
        finish(libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the program and its instructions outlive the call, which copies them.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) }, 0);
    assert_eq!(TcpListener::bind("[::]:0").unwrap_err().raw_os_error(), Some(libc::EAFNOSUPPORT));
}
