//! A RabbitMQ on loopback that shares no file, port or name server with any other.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use tempfile::TempDir;

use super::{ADMIN, Management, PASSWORD, Site};
use crate::auth_http::Service;
use crate::{eventually, eventually_within, free_addresses};

const START_WAIT: Duration = Duration::from_secs(180);

/// A running RabbitMQ, which is killed when this is dropped.
pub struct RabbitMq {
    /// The address of the MQTT listener.
    pub mqtt: SocketAddr,
    /// The management API.
    pub api: Management,
    amqp: SocketAddr,
    processes: Vec<Child>,
    server: Command,
    dir: TempDir,
}

impl RabbitMq {
    /// Starts the server that `CIQADAMQ_RABBITMQ` names, with its MQTT and management plugins.
    pub fn start() -> Self {
        Self::start_with("", &[])
    }

    /// Adds lines to `rabbitmq.conf`, and enables more plugins.
    pub fn start_with(more_config: &str, more_plugins: &[&str]) -> Self {
        Self::start_script("CIQADAMQ_RABBITMQ", more_config, more_plugins)
    }

    /// Starts the server that `CIQADAMQ_RABBITMQ_3` names.
    pub fn start_version_3() -> Self {
        Self::start_script("CIQADAMQ_RABBITMQ_3", "", &[])
    }

    /// Runs the script that this environment variable names.
    fn start_script(variable: &str, more_config: &str, more_plugins: &[&str]) -> Self {
        let script = PathBuf::from(env::var_os(variable).expect("run `cargo xtask rabbitmq`"));
        // conda-forge installs Erlang beside the script.
        let path = format!("{}:{}", script.parent().unwrap().display(), env::var("PATH").unwrap());
        let [mqtt, amqp, api, epmd, distribution] = free_addresses();
        let mut rabbit = Self {
            mqtt,
            amqp,
            api: Management(api),
            processes: Vec::new(),
            server: Command::new(script),
            dir: TempDir::new().unwrap(),
        };
        let file = |name: &str| rabbit.dir.path().join(name);
        let config = format!(
            "listeners.tcp.1 = {amqp}\nmqtt.listeners.tcp.1 = {mqtt}\nmanagement.tcp.ip = 127.0.0.1\n\
             management.tcp.port = {}\ndefault_user = {ADMIN}\ndefault_pass = {PASSWORD}\n{more_config}",
            api.port()
        );
        fs::write(file("rabbitmq.conf"), config).unwrap();
        let plugins = [&["rabbitmq_mqtt", "rabbitmq_management"], more_plugins].concat();
        fs::write(file("plugins"), format!("[{}].", plugins.join(","))).unwrap();

        // Otherwise the server starts a name server that outlives it.
        let epmd_port = epmd.port().to_string();
        let name_server =
            Command::new("epmd").env("PATH", &path).args(["-port", &epmd_port, "-address", "127.0.0.1"]).spawn();
        rabbit.processes.push(name_server.unwrap());
        eventually("epmd listens", || TcpStream::connect(epmd).ok());

        let server = &mut rabbit.server;
        for (variable, name) in [
            ("HOME", ""),
            ("RABBITMQ_CONFIG_FILE", "rabbitmq.conf"),
            ("RABBITMQ_CONFIG_FILES", "conf.d"),
            ("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf"),
            ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", "plugins"),
            ("RABBITMQ_MNESIA_BASE", "data"),
            ("RABBITMQ_LOG_BASE", "logs"),
        ] {
            server.env(variable, file(name));
        }
        server.env("PATH", path).env("ERL_EPMD_PORT", epmd_port).env("RABBITMQ_NODENAME", "test@localhost");
        server.env("RABBITMQ_DIST_PORT", distribution.port().to_string());
        // With input allowed, the script replaces itself with the server, so killing the child is enough.
        server.env("RABBITMQ_ALLOW_INPUT", "true");
        server.env("RABBITMQ_SERVER_START_ARGS", "-noinput -kernel inet_dist_use_interface {127,0,0,1}");
        // By default, it takes minutes to check consumer timeouts and to retry dead letters.
        server.env(
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            "-rabbit channel_tick_interval 500 dead_letter_worker_publisher_confirm_timeout 1000",
        );
        rabbit.launch();
        rabbit
    }

    /// Shuts the server down, and starts it again after `pause`.
    pub fn stop_for(&mut self, pause: Duration) {
        let server = &mut self.processes[1];
        assert!(Command::new("sh").arg("-c").arg(format!("kill {}", server.id())).status().unwrap().success());
        eventually_within(START_WAIT, "RabbitMQ stops", || server.try_wait().unwrap());
        self.processes.truncate(1);
        thread::sleep(pause);
        self.launch();
    }

    fn launch(&mut self) {
        let file = self.dir.path().join("out");
        self.processes.push(self.server.stdin(Stdio::null()).stdout(fs::File::create(&file).unwrap()).spawn().unwrap());
        let (started, output) = (Instant::now(), || fs::read_to_string(&file).unwrap());
        while !output().contains("completed with") {
            let is_running = self.processes[1].try_wait().unwrap().is_none();
            assert!(is_running && started.elapsed() < START_WAIT, "RabbitMQ did not start: {}", output());
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// The server's listeners.
    pub fn site(&self) -> Site {
        Site { amqp: self.amqp, mqtt: self.mqtt, api: self.api }
    }

    /// The process id of the Erlang VM.
    #[cfg(target_os = "linux")]
    pub fn pid(&self) -> u32 {
        let pid = self.processes[1].id();
        assert_eq!(fs::read_to_string(format!("/proc/{pid}/comm")).unwrap(), "beam.smp\n");
        pid
    }

    /// Starts a server that asks this authentication service. `config` must set `auth_backends`.
    pub fn start_asking(service: &Service, config: &str) -> Self {
        let urls = service.urls().map(|(key, url)| format!("{key} = {url}\n")).concat();
        Self::start_with(&format!("{config}\n{urls}"), &["rabbitmq_auth_backend_http", "rabbitmq_auth_backend_cache"])
    }
}

impl Drop for RabbitMq {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            // The process may have exited already.
            process.kill().and_then(|()| process.wait()).ok();
        }
    }
}
