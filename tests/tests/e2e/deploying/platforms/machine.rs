//! A host on which the broker's binary runs as it would in a container.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use ciqadamq_tests::programs::{self, run, text};
use ciqadamq_tests::{Broker, Signal, command, eventually};
use tempfile::TempDir;

use super::SECRETS;

/// The address of the test and of the backend. The network is that of `docker-compose.yml`.
pub const HOST: Ipv4Addr = Ipv4Addr::new(10, 83, 0, 254);
pub const HAPROXY: Ipv4Addr = Ipv4Addr::new(10, 83, 0, 250);
pub const USER: u32 = 10_001;
/// The memory of a container without a limit.
const HOST_MEMORY: u64 = 16 << 30;
/// Replaces the real machine's memory and cgroups for `container.sh`, which follows.
const LIMIT_MEMORY: &str = r#"mount --bind "$1.meminfo" /proc/meminfo && mount -t tmpfs none /sys/fs/cgroup || exit"#;

/// A node, as its platform describes it.
#[derive(Debug, Clone, Default)]
pub struct Container {
    pub memory_bytes: Option<u64>,
    /// Each is `SOURCE:TARGET:ro` or `rw`.
    pub mounts: Vec<String>,
    /// Each is `NAME=value`.
    pub variables: Vec<String>,
}

pub struct Machine {
    dir: TempDir,
    count: Cell<u8>,
    /// The image's binary.
    pub binary: RefCell<PathBuf>,
}

impl Machine {
    /// Call it in a network namespace of the test's own.
    pub fn new() -> Self {
        run("ip", "link add name pods address 02:00:00:00:ff:ff up type bridge");
        for address in [HOST, HAPROXY] {
            run("ip", &format!("address add {address}/16 dev pods"));
        }
        let dir = TempDir::new().unwrap();
        let names = (1..=3).map(|id| format!("{} node{id} ciqadamq-{id}.ciqadamq-nodes\n", address(id)));
        fs::create_dir(dir.path().join("names")).unwrap();
        let hosts = format!("{HOST} backend host.docker.internal\n{}", String::from_iter(names));
        fs::write(dir.path().join("names/hosts"), hosts).unwrap();
        let binary = RefCell::new(command(dir.path()).get_program().into());
        Self { dir, count: Cell::new(0), binary }
    }

    /// A new directory of the container's user.
    pub fn volume(&self) -> PathBuf {
        let path = self.dir.path().join(format!("volume{}", self.next_number()));
        fs::create_dir(&path).unwrap();
        chown(&path, Some(USER), Some(USER)).unwrap();
        path
    }

    /// Runs `init` for three nodes behind a proxy, and returns the first.
    #[track_caller]
    pub fn init(&self, memory_bytes: u64, options: &str) -> Container {
        let mounts = vec![format!("{}:/srv:rw", self.volume().display())];
        let container = Container { memory_bytes: Some(memory_bytes), mounts, variables: Vec::new() };
        let nodes = [1, 2, 3].map(|id| address(id).to_string()).join(",");
        self.run(&container, &format!("init /srv/site --proxy {HAPROXY} --node {nodes} {options}")).unwrap();
        Container { variables: vec!["CIQADAMQ_CONFIG=/srv/site/node1.toml".into()], ..container }
    }

    /// Runs a command in a new container with an empty volume. Returns its standard output, or all output if it fails.
    pub fn run(&self, container: &Container, words: &str) -> Result<String, String> {
        let output = self.command(container, 100, &self.volume()).args(words.split(' ')).output().unwrap();
        if output.status.success() { Ok(String::from_utf8(output.stdout).unwrap()) } else { Err(text(&output)) }
    }

    /// A command that runs a program in a new container, as `docker compose run --entrypoint` does.
    pub fn one_off(&self, container: &Container, volume: &Path, program: &str, args: &[&str]) -> Command {
        let mut command = self.command(container, 100, volume);
        command.env("ENTRYPOINT", program).args(args);
        command
    }

    /// Starts a node on this volume, and does not wait until it is ready.
    pub fn start(&self, container: &Container, id: u8, volume: &Path) -> Node {
        let log = self.dir.path().join(format!("log{}", self.next_number()));
        let file = File::create(&log).unwrap();
        let process = self.command(container, id, volume).stdout(file.try_clone().unwrap()).stderr(file).spawn();
        let link = format!("link{}", self.count.get());
        let broker = Broker::external(listeners(id), SECRETS[0].2);
        let mut node = Node { broker, process: process.unwrap(), variables: container.variables.clone(), log, link };
        let name = format!("/proc/{}/comm", node.process.id());
        eventually("the container runs the broker", || {
            (node.has_failed() || fs::read_to_string(&name).unwrap() == "ciqadamq\n").then_some(())
        });
        node
    }

    fn command(&self, container: &Container, id: u8, volume: &Path) -> Command {
        let number = self.next_number();
        let root = self.dir.path().join(format!("root{number}"));
        let kilobytes = container.memory_bytes.unwrap_or(HOST_MEMORY) >> 10;
        fs::write(root.with_extension("meminfo"), format!("MemTotal: {kilobytes} kB\n")).unwrap();
        let mut mounts = container.mounts.clone();
        mounts.push(format!("{}:/names:ro", self.dir.path().join("names").display()));
        mounts.push(format!("{}:/var/lib/ciqadamq:rw", volume.display()));
        let script = format!("{LIMIT_MEMORY}\n{}", include_str!("../kubernetes/kubelet/container.sh"));
        let network = Path::new("/proc").join(fs::read_link("/proc/thread-self").unwrap()).join("ns/net");

        let mut unshare = programs::find("unshare");
        unshare.args(["--net", "--mount", "sh", "-c", &script, "container.sh"]).args([
            &root,
            &*self.binary.borrow(),
            &network,
        ]);
        unshare.args([format!("link{number}"), format!("02:00:00:00:00:{id:02x}"), address(id).to_string()]);
        unshare.args([USER.to_string(), mounts.join(" "), container.variables.join(" ")]).stdin(Stdio::null());
        unshare
    }

    fn next_number(&self) -> u8 {
        self.count.set(self.count.get() + 1);
        self.count.get()
    }
}

/// A running container. Dropping the value kills it.
pub struct Node {
    pub broker: Broker,
    process: Child,
    variables: Vec<String>,
    log: PathBuf,
    link: String,
}

impl Node {
    /// Runs the binary as `kubectl exec` and `docker compose exec` do.
    pub fn exec(&self, words: &str) -> Command {
        let mut command = self.enter(&["ciqadamq"]);
        command.args(words.split(' '));
        command
    }

    /// Runs any program in the container.
    pub fn enter(&self, words: &[&str]) -> Command {
        let mut nsenter = programs::find("nsenter");
        nsenter.arg(format!("--target={}", self.process.id())).args(["--net", "--mount", "--root", "--wd"]);
        nsenter.args([format!("--setuid={USER}"), format!("--setgid={USER}")]);
        // The directories of `PATH` are outside the container.
        nsenter.args(["/usr/bin/env", "-i", "PATH=/image:/bin", "CIQADAMQ_CONFIG=/etc/ciqadamq/ciqadamq.toml"]);
        nsenter.args(&self.variables).args(words);
        nsenter
    }

    pub fn has_failed(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some_and(|status| !status.success())
    }

    /// Ends the node as its platform does.
    pub fn stop(mut self) {
        if !self.has_failed() {
            Signal::Term.send(self.process.id());
        }
        self.process.wait().unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A node that has ended has failed the test already.
        self.process.kill().ok();
        self.process.wait().ok();
        // Closing sockets keep the namespace alive, and it would take the packets of its successor.
        programs::find("ip").args(["link", "delete", &self.link]).output().ok();
        if thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// A node's addresses for MQTT, WebSocket and the API.
pub fn listeners(id: u8) -> [SocketAddr; 3] {
    [1883, 8083, 8090].map(|port| SocketAddr::from((address(id), port)))
}

pub fn address(id: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 83, 0, id)
}
