//! Runs the broker as a child process on free ports, and kills it when the test ends.

mod operator;
mod plugins;
mod sessions;

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;

use crate::mqtt::{Answer, Client, Connack, Connect, Link, Stream, Version};
use crate::options::{BrokerOptions, Toml};
use crate::ports::free_addresses;
use crate::rest::Rest;
use crate::socket::Security;
use crate::wait::{WAIT, eventually_within, happens_within};
use crate::watcher::Watcher;
use crate::zones::bind_mounts;

/// How long a start may take. A development build on a busy machine is slow.
const START: Duration = Duration::from_secs(60);
/// How long a graceful shutdown may take.
const END: Duration = Duration::from_secs(40);

/// The credentials of a user that a test has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// login name
    pub username: String,
    /// the userid, which names the person in topics
    pub userid: String,
    /// password
    pub password: String,
}

impl Account {
    /// A CONNECT of this user.
    pub fn connect(&self, version: Version, client_id: &str) -> Connect {
        Connect::new(version, Link::Tcp, client_id).login(&self.username, &self.password)
    }
}

/// How a broker ended.
#[derive(Debug, Clone, Copy)]
pub struct Exit {
    /// exit code; `None` after a signal
    pub code: Option<i32>,
    /// how long the test waited for the process to exit
    pub took: Duration,
}

/// A running broker.
#[derive(Debug)]
pub struct Broker {
    /// MQTT over TCP
    pub tcp: SocketAddr,
    /// MQTT over WebSocket
    pub ws: SocketAddr,
    /// whether these two listeners speak TLS
    pub security: Security,
    /// the API
    pub rest: Rest,
    /// the binary for the next start, in place of the one under test
    pub binary: Option<PathBuf>,
    options: BrokerOptions,
    dir: TempDir,
    // `None` while the broker is stopped.
    child: Option<Child>,
}

impl Broker {
    /// Starts a broker with the harness's defaults.
    #[track_caller]
    pub fn start_default() -> Self {
        Self::start(BrokerOptions::new())
    }

    /// Starts a broker and waits until it is ready.
    ///
    /// # Panics
    /// If the broker does not become ready.
    #[track_caller]
    pub fn start(options: BrokerOptions) -> Self {
        Self::start_with_files(options, |_| ())
    }

    /// Starts a broker after `prepare` has put files into its working directory.
    ///
    /// # Panics
    /// If it does not become ready.
    #[track_caller]
    pub fn start_with_files(options: BrokerOptions, prepare: impl FnOnce(&Path)) -> Self {
        let dir = tempfile::Builder::new().prefix("ciqadamq-").tempdir().unwrap();
        prepare(dir.path());
        let [tcp, ws, api] = free_addresses();
        let token = options.outside_token.clone().unwrap_or_else(random_token);
        let rest = Rest::new(api, token);
        let mut broker = Self { tcp, ws, security: Security::Plain, rest, binary: None, options, dir, child: None };
        broker.write_config();
        broker.launch().unwrap_or_else(|error| panic!("{error}"));
        broker
    }

    /// Configures a broker with these addresses, and does not start it.
    pub(crate) fn at([tcp, ws, api]: [SocketAddr; 3], token: &str, options: BrokerOptions) -> Self {
        let dir = tempfile::Builder::new().prefix("ciqadamq-").tempdir().unwrap();
        let rest = Rest::new(api, token.into());
        let broker = Self { tcp, ws, security: Security::Plain, rest, binary: None, options, dir, child: None };
        broker.write_config();
        broker
    }

    /// A handle for the clients of a broker that something else runs.
    pub fn external(addresses: [SocketAddr; 3], token: &str) -> Self {
        Self::at(addresses, token, BrokerOptions::new())
    }

    /// Starts the broker with the same configuration, ports and data, and does not wait until it is ready.
    ///
    /// # Panics
    /// If the broker is already running.
    #[track_caller]
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "it still runs");
        self.begin().unwrap_or_else(|error| panic!("{error}"));
    }

    /// Waits until a broker that was spawned is ready.
    ///
    /// # Errors
    /// If the broker exits, or does not become ready in time. The error contains its log.
    pub fn wait_ready(&mut self) -> Result<(), String> {
        self.ready_since(0)
    }

    /// Whether `/ready` responds with 200.
    pub fn is_ready(&self) -> bool {
        self.rest.ready().is_ok_and(|response| response.status == 200)
    }

    /// Whether the broker's process is running.
    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// The configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.path().join("ciqadamq.toml")
    }

    /// Stops the process, and expects that the next one refuses its configuration. Returns what that one has said.
    #[track_caller]
    pub fn refused_restart(&mut self) -> String {
        self.kill9();
        let earlier = self.log().len();
        self.spawn();
        assert_eq!(self.wait().code, Some(1));
        self.log().split_off(earlier)
    }

    /// Sets a key for the next start.
    pub fn set(&mut self, key: &str, value: impl Into<Toml>) {
        self.options.keys.insert(key.into(), value.into());
        self.write_config();
    }

    /// The working directory; the data is in `data`.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// What the broker logged so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// The process id.
    ///
    /// # Panics
    /// If the broker is not running.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// The resident memory in KiB. `None` on a system without `/proc`.
    pub fn resident_kb(&self) -> Option<u64> {
        self.status_kb("VmRSS:")
    }

    /// Waits for the resident memory to fall below `kb`. One sample after a burst shows no leak, because the log keeps
    /// a copy of its entries until the next sync, and the allocator returns memory a second later.
    ///
    /// # Panics
    /// If the memory stays higher, and on a system without `/proc`.
    #[track_caller]
    pub fn wait_resident_below(&self, kb: u64) {
        let resident_kb = || self.resident_kb().expect("this test needs /proc");
        assert!(happens_within(WAIT, || resident_kb() < kb), "{} KB stay resident, instead of {kb}", resident_kb());
    }

    /// The highest resident memory so far.
    pub fn peak_kb(&self) -> Option<u64> {
        self.status_kb("VmHWM:")
    }

    /// The resident memory that holds the program's file. That is large in a development build.
    pub fn program_kb(&self) -> Option<u64> {
        self.status_kb("RssFile:")
    }

    /// The address of the listener for this transport.
    pub fn addr(&self, link: &Link) -> SocketAddr {
        match link {
            Link::Tcp => self.tcp,
            Link::Ws { .. } => self.ws,
        }
    }

    /// Sends a CONNECT and returns the broker's response.
    #[track_caller]
    pub fn connect(&self, connect: &Connect) -> Answer {
        let addr = self.addr(&connect.link);
        self.send_connect(connect).unwrap_or_else(|e| panic!("{addr} cannot be reached: {e}")).connack()
    }

    /// Connects, and waits while the node is unavailable. Any other refusal fails the test.
    #[track_caller]
    pub fn connect_when_available(&self, connect: &Connect) -> (Client, Connack) {
        let answer = eventually_within(START, "the node is available", || {
            match self.send_connect(connect).ok()?.connack_within(START) {
                Answer::Closed => None,
                Answer::Refused(code) if code == connect.version.pick(0x88, 3) => None,
                answer => Some(answer),
            }
        });
        answer.accepted()
    }

    /// Connects this user over TCP with a clean session. A refusal fails the test.
    #[track_caller]
    pub fn client(&self, account: &Account, version: Version, client_id: &str) -> Client {
        self.connect(&account.connect(version, client_id)).accepted().0
    }

    /// Creates a user: userid `id`, username `id-token`.
    #[track_caller]
    pub fn user(&self, id: &str) -> Account {
        self.create(&format!("{id}-token"), id, false, false)
    }

    /// Creates an admin.
    #[track_caller]
    pub fn admin(&self, id: &str) -> Account {
        self.create(&format!("{id}-token"), id, false, true)
    }

    /// Creates a superuser.
    #[track_caller]
    pub fn superuser(&self, name: &str) -> Account {
        self.create(name, name, true, false)
    }

    /// Creates a user with a random password.
    #[track_caller]
    pub fn create(&self, username: &str, userid: &str, superuser: bool, admin: bool) -> Account {
        let password = random_token();
        let body = json!({"username": username, "userid": userid, "password": password, "superuser": superuser,
            "admin": admin});
        let response = self.rest.post("/api/v1/users", &body);
        assert_eq!(response.status, 201, "{}", response.text());
        Account { username: username.into(), userid: userid.into(), password }
    }

    /// Connects a [`Watcher`]. This creates the superuser `watcher`, so call it only once for a broker.
    #[track_caller]
    pub fn watch(&self) -> Watcher {
        let account = self.superuser("watcher");
        Watcher::new(self.client(&account, Version::V5, "watcher"))
    }

    /// Sends SIGTERM, and waits until the broker exits.
    #[track_caller]
    pub fn sigterm(&mut self) -> Exit {
        self.signal(Signal::Term);
        self.wait()
    }

    /// Sends SIGKILL, so the broker has no chance to save anything.
    #[track_caller]
    pub fn kill9(&mut self) -> Exit {
        let started = Instant::now();
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        let status = child.wait().unwrap();
        Exit { code: status.code(), took: started.elapsed() }
    }

    /// Sends a signal. For [`Signal::Stop`], this also waits until the process has paused.
    ///
    /// # Panics
    /// If the broker is not running.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        signal.send(self.pid());
    }

    /// Waits until the broker exits.
    ///
    /// # Panics
    /// If the broker does not exit in time.
    #[track_caller]
    pub fn wait(&mut self) -> Exit {
        let started = Instant::now();
        let mut child = self.child.take().unwrap();
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return Exit { code: status.code(), took: started.elapsed() };
            }
            if started.elapsed() > END {
                child.kill().unwrap();
                child.wait().unwrap();
                panic!("the broker did not end within {END:?}");
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts the broker again with the same configuration, ports and data, and waits until it is ready.
    ///
    /// # Panics
    /// If the broker does not become ready.
    #[track_caller]
    pub fn start_again(&mut self) {
        assert!(self.child.is_none(), "it still runs");
        self.launch().unwrap_or_else(|error| panic!("{error}"));
    }

    /// Stops the broker with SIGTERM, checks that its exit code is 0, and starts it again.
    #[track_caller]
    pub fn restart(&mut self) {
        let exit = self.sigterm();
        assert_eq!(exit.code, Some(0), "it did not end in order");
        self.start_again();
    }

    /// Runs the binary with other arguments, in the same directory, environment and namespaces, until it ends.
    ///
    /// # Panics
    /// If it cannot be started.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> std::process::Output {
        self.in_zone(|| self.command(binary()).args(args).output()).unwrap()
    }

    fn send_connect(&self, connect: &Connect) -> io::Result<Client> {
        let stream = Stream::open_with(self.security, &connect.link, self.addr(&connect.link))?;
        let mut client = Client::over(connect.version, stream);
        client.send(&connect.encode());
        Ok(client)
    }

    fn command(&self, binary: PathBuf) -> Command {
        let mut command = command_for(binary, self.dir.path());
        command.envs(self.options.env.clone()).stdin(Stdio::null());
        if !self.options.mounts.is_empty() {
            bind_mounts(&mut command, &self.options.mounts);
        }
        command
    }

    fn in_zone<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        match &self.options.zone {
            Some((zones, node)) => zones.inside(*node, work),
            None => work(),
        }
    }

    fn status_kb(&self, label: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        status.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("broker.log")
    }

    fn write_config(&self) {
        let addr = |addr: SocketAddr| Toml::from(addr.to_string());
        let mut own = vec![
            ("mqtt.tcp_addr", addr(self.tcp)),
            ("mqtt.ws_addr", addr(self.ws)),
            ("api.addr", addr(self.rest.addr)),
            ("db.url", format!("sled://{}", self.dir.path().join("data/users").display()).into()),
        ];
        if !self.options.own_token && self.options.outside_token.is_none() {
            own.push(("api.token", self.rest.token.as_str().into()));
        }
        fs::write(self.config(), self.options.render(&own)).unwrap();
    }

    fn launch(&mut self) -> Result<(), String> {
        let from = self.begin()?;
        self.ready_since(from)
    }

    /// Starts the process, and returns the length that the log had before this start.
    fn begin(&mut self) -> Result<usize, String> {
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let from = log.metadata().unwrap().len() as usize;
        let mut command = self.command(self.binary.clone().unwrap_or_else(binary));
        command.arg("--config").arg(self.config()).args(&self.options.args);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        if let Some(uid) = self.options.uid {
            become_user(&mut command, uid, self.dir.path());
        }
        #[cfg(unix)]
        if let Some(limit) = self.options.open_files {
            limit_open_files(&mut command, limit);
        }
        #[cfg(unix)]
        if let Some(members) = &self.options.cgroup_members {
            join_cgroup(&mut command, members);
        }
        let child = self.in_zone(|| command.spawn());
        self.child = Some(child.map_err(|e| format!("the broker cannot be started: {e}"))?);
        Ok(from)
    }

    fn ready_since(&mut self, from: usize) -> Result<(), String> {
        let started = Instant::now();
        loop {
            if let Ok(response) = self.rest.ready()
                && response.status == 200
                && self.is_ours()
            {
                break;
            }
            if let Some(status) = self.child.as_mut().unwrap().try_wait().unwrap() {
                self.child = None;
                return Err(format!("the broker ended with {status}:\n{}", &self.log()[from..]));
            }
            if started.elapsed() > START {
                return Err(format!("the broker is not ready after {START:?}:\n{}", &self.log()[from..]));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Whether the responding API belongs to this process. Another broker may have taken the port first.
    fn is_ours(&mut self) -> bool {
        if self.options.own_token {
            let token = fs::read_to_string(self.dir.path().join("data/api-token")).unwrap_or_default();
            self.rest.token = token.trim().into();
        }
        self.options.env.iter().any(|(name, _)| name == "API_TOKEN") || self.rest.get("/api/v1/cluster").status == 200
    }

    fn end(&mut self) {
        if let Some(mut child) = self.child.take() {
            // If the process has already exited, there is nothing to kill, and `wait` returns at once.
            child.kill().ok();
            child.wait().ok();
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.end();
        if thread::panicking() {
            let log = self.log();
            // Leave out refused connections, because clients that retry would fill the end of the log with them.
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains("connect_refused")).collect();
            let tail = &lines[lines.len().saturating_sub(60)..];
            eprintln!("--- end of the broker's log:\n{}\n---", tail.join("\n"));
        }
    }
}

/// Makes the command run as the Unix user `uid`, and gives the directory to that user. This needs root.
#[cfg(unix)]
fn become_user(command: &mut Command, uid: u32, dir: &Path) {
    use std::os::unix::fs::{PermissionsExt as _, chown};
    use std::os::unix::process::CommandExt as _;
    fn own(path: &Path, uid: u32) {
        chown(path, Some(uid), Some(uid)).unwrap();
        if path.is_dir() {
            fs::read_dir(path).unwrap().for_each(|entry| own(&entry.unwrap().path(), uid));
        }
    }
    own(dir, uid);
    fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap();
    command.uid(uid).gid(uid);
}

#[cfg(not(unix))]
fn become_user(_: &mut Command, _: u32, _: &Path) {}

/// Signals that tests send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Signal {
    Term,
    Int,
    Hangup,
    Stop,
    Continue,
}

impl Signal {
    /// Sends the signal to a child process.
    #[cfg(unix)]
    pub fn send(self, pid: u32) {
        use nix::sys::signal::{Signal as Unix, kill};
        use nix::sys::wait::{WaitPidFlag, waitpid};
        let signal = match self {
            Self::Term => Unix::SIGTERM,
            Self::Int => Unix::SIGINT,
            Self::Hangup => Unix::SIGHUP,
            Self::Stop => Unix::SIGSTOP,
            Self::Continue => Unix::SIGCONT,
        };
        let pid = nix::unistd::Pid::from_raw(pid.try_into().unwrap());
        kill(pid, signal).unwrap();
        if self == Self::Stop {
            // Wait for the pause, because on a busy machine some threads keep running for milliseconds.
            waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        }
    }

    /// Fails, because this system has no signals.
    #[cfg(not(unix))]
    pub fn send(self, _: u32) {
        panic!("{self:?}: there are no signals here");
    }
}

/// A command that runs the broker's binary in `dir`, and inherits almost no environment variables.
///
/// The process stays in the test's process group, so a test runner that kills a hanging test kills the broker too.
pub fn command(dir: &Path) -> Command {
    command_for(binary(), dir)
}

#[cfg(unix)]
fn limit_open_files(command: &mut Command, limit: u64) {
    use std::os::unix::process::CommandExt as _;

    use rustix::process::{Resource, Rlimit, setrlimit};

    let lower = move || Ok(setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum: Some(limit) })?);
    // SAFETY: the closure makes one system call, and neither allocates nor locks.
    unsafe { command.pre_exec(lower) };
}

#[cfg(unix)]
fn join_cgroup(command: &mut Command, members: &Path) {
    use std::io::Write as _;
    use std::os::unix::process::CommandExt as _;

    let mut members = File::options().write(true).open(members).unwrap();
    // SAFETY: the closure makes one system call, and neither allocates nor locks.
    unsafe { command.pre_exec(move || members.write_all(b"0")) };
}

fn command_for(binary: PathBuf, dir: &Path) -> Command {
    let mut command = Command::new(binary);
    command.current_dir(dir).env_clear();
    for name in ["PATH", "LD_LIBRARY_PATH", "LLVM_PROFILE_FILE", "SYSTEMROOT"] {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    // Skip the system's root certificates: parsing them takes a quarter of the start-up time, and no test needs them.
    command.env("SSL_CERT_FILE", "/dev/null");
    command
}

/// `CIQADAMQ_BIN`, else the binary that Cargo has built for the launcher's tests, else this workspace's development build.
fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("CIQADAMQ_BIN").or_else(|| std::env::var_os("CARGO_BIN_EXE_ciqadamq")) {
        return path.into();
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    let path = target.join("debug").join(format!("ciqadamq{}", std::env::consts::EXE_SUFFIX));
    assert!(
        path.is_file(),
        "{} is not there; `cargo xtask test` builds it, or build it with `cargo build -p ciqadamq`, or set CIQADAMQ_BIN",
        path.display()
    );
    path
}

/// 32 random hexadecimal digits.
pub fn random_token() -> String {
    use std::hash::{BuildHasher as _, RandomState};
    // Each `RandomState` has keys of its own.
    format!("{:016x}{:016x}", RandomState::new().hash_one(1), RandomState::new().hash_one(2))
}
