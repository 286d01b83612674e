//! `cargo xtask e2e`: runs the tests in `tests/tests/cross_node` against three nodes and HAProxy. The nodes run on this
//! machine as `cluster-up` starts them, or in the containers of `deploy/docker-compose.yml`.

use std::env;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cargo::{broker_binary, build_shipped_broker, cargo, execute, is_there, root, test_features};
use crate::{cluster, haproxy, requirements};

/// The options of `cargo xtask e2e`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The nodes of deploy/docker-compose.yml, in containers, from an image that is built first
    #[arg(long)]
    compose: bool,
    /// Use the existing image: CIQADAMQ_IMAGE, or else `ciqadamq`
    #[arg(long, requires = "compose")]
    no_build: bool,
    /// Build with optimisation; the image always is, unless PROFILE says otherwise
    #[arg(long, conflicts_with = "compose")]
    release: bool,
    /// Only tests whose names contain one of these
    filter: Vec<String>,
}

/// The directory of the local cluster, below `target`. It differs from that of `cluster-up`, which may hold a
/// developer's data.
const OWN: &str = "cluster-e2e";

/// A running cluster, with the details that the tests get as environment variables.
struct Site {
    /// Each node's addresses for MQTT, WebSocket and the API.
    nodes: [[String; 3]; 3],
    /// HAProxy's addresses for MQTT and WebSocket, and the source address of its connections to the nodes.
    front: Option<([String; 2], String)>,
    token: String,
    /// This and `start` are shell commands, with `{}` in place of a node's number.
    kill: String,
    start: String,
}

/// Starts the cluster, runs the tests, and stops the cluster unless `KEEP_CLUSTER=1`.
pub fn run(args: &Args) -> anyhow::Result<()> {
    run_on(args.compose.then(|| Compose::new(None)), args)
}

/// Like [`run`], in containers from an image that has already been built.
pub fn run_in_containers(image: &str) -> anyhow::Result<()> {
    let args = Args { compose: true, no_build: true, release: false, filter: Vec::new() };
    run_on(Some(Compose::new(Some(image))), &args)
}

fn run_on(compose: Option<Compose>, args: &Args) -> anyhow::Result<()> {
    let keep = env::var("KEEP_CLUSTER").is_ok_and(|keep| keep == "1");
    let up = match &compose {
        Some(compose) => compose.up(!args.no_build),
        None => local(args.release),
    };
    let told = up.and_then(|site| tell(&site, &args.filter));
    if let (Err(_), Some(compose)) = (&told, &compose) {
        // Ignore a failure to print the logs, so that it does not hide the original error.
        execute(compose.command().args(["logs", "--tail", "40"])).ok();
    }
    let down = match (&compose, keep) {
        (Some(compose), true) => {
            println!("the cluster goes on; end it with\n  {}", compose.shell("down --volumes"));
            Ok(())
        }
        (None, true) => {
            println!(
                "the cluster goes on; end it with\n  {}=target/{OWN} cargo xtask cluster-down",
                cluster::DIR_VARIABLE
            );
            Ok(())
        }
        (Some(compose), false) => execute(compose.command().args(["down", "--volumes"])),
        (None, false) => cluster::down(),
    };
    told.and(down)
}

/// Three nodes on loopback addresses, and HAProxy if it is installed.
fn local(release: bool) -> anyhow::Result<Site> {
    ensure!(cluster::is_free(), "something listens where node 1 would: cargo xtask cluster-down, if it is a cluster");
    let dir = cluster::apart(OWN)?;
    if release {
        build_shipped_broker(true)?;
    } else {
        execute(
            cargo(&["build", "--workspace", "--locked", "--bin=ciqadamq", "--test=cross_node"])?.args(test_features()),
        )?;
    }
    let haproxy = haproxy::is_installed();
    if !haproxy {
        println!("HAProxy is not installed: its test is skipped");
    }
    cluster::begin(&broker_binary(release)?, 3, haproxy)?;
    let this = env::current_exe().context("this program cannot be found")?;
    let task = |name: &str| format!("{}='{}' '{}' {name} {{}}", cluster::DIR_VARIABLE, dir.display(), this.display());
    Ok(Site {
        nodes: [1, 2, 3].map(|node| [1883, 8083, 8090].map(|port| format!("{}:{port}", cluster::ip(node)))),
        front: haproxy.then(|| (haproxy::PORTS.map(|port| format!("127.0.0.1:{port}")), haproxy::SOURCE.to_string())),
        token: cluster::token()?,
        kill: task("cluster-kill"),
        start: task("cluster-start"),
    })
}

fn tell(site: &Site, filter: &[String]) -> anyhow::Result<()> {
    // Select the whole workspace. One package alone would give shared dependencies other features, and compile them
    // again.
    let mut tests = cargo(&["test", "--workspace", "--locked", "--test", "cross_node"])?;
    tests.args(test_features()).arg("--");
    tests.args(["--test-threads", "1", "--nocapture"]).args(filter);
    tests.env("CIQADAMQ_NODES", site.nodes.each_ref().map(|node| node.join(",")).join(" "));
    if let Some((doors, source)) = &site.front {
        tests.env("CIQADAMQ_FRONT", doors.join(",")).env("CIQADAMQ_FRONT_IP", source);
    } else {
        tests.args(["--skip", requirements::CROSS_NODE_HAPROXY_TEST]);
    }
    tests.env("CIQADAMQ_TOKEN", &site.token);
    tests.env("CIQADAMQ_KILL", &site.kill).env("CIQADAMQ_START", &site.start);
    execute(&mut tests)
}

/// The containers of `deploy/docker-compose.yml`, under their own project name so that a developer's containers stay
/// untouched.
struct Compose {
    program: &'static str,
    /// The image to use in place of the Compose file's default.
    image: Option<String>,
    api_token: String,
    repl_token: String,
    pepper: String,
}

impl Compose {
    fn new(image: Option<&str>) -> Self {
        // Prefer Docker's Compose plugin, and fall back to the older standalone program.
        let program = if is_there(Command::new("docker").args(["compose", "version"])) {
            "docker compose"
        } else {
            "docker-compose"
        };
        Self {
            program,
            image: image.map(Into::into),
            api_token: cluster::random(),
            repl_token: cluster::random(),
            pepper: cluster::random(),
        }
    }

    fn command(&self) -> Command {
        let mut words = self.program.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).args(["--project-name", "ciqadamq-e2e", "--file", "deploy/docker-compose.yml"]);
        command.current_dir(root());
        command.env("API_TOKEN", &self.api_token).env("REPL_TOKEN", &self.repl_token).env("AUTH_PEPPER", &self.pepper);
        command.env("PUBLISH_ADDR", "127.0.0.1").envs(self.image.iter().map(|image| ("CIQADAMQ_IMAGE", image)));
        // `docker-compose` 1.29 builds without cache mounts otherwise.
        command.env("DOCKER_BUILDKIT", "1").env("COMPOSE_DOCKER_CLI_BUILD", "1");
        command
    }

    /// A Compose command as a shell line. These commands need no secrets, but the Compose file requires the variables
    /// to be set, so they are empty.
    fn shell(&self, what: &str) -> String {
        let Self { program, .. } = self;
        let dir = root().display();
        format!(
            "cd '{dir}' && API_TOKEN= REPL_TOKEN= AUTH_PEPPER= \
             {program} --project-name ciqadamq-e2e --file deploy/docker-compose.yml {what}"
        )
    }

    fn up(&self, build: bool) -> anyhow::Result<Site> {
        execute(self.command().args(["up", "--detach"]).args(build.then_some("--build")))?;
        let at = |port: u16| format!("127.0.0.1:{port}");
        Ok(Site {
            nodes: [0, 1, 2].map(|n| [at(1883 + n), at(8083 + n), at(8090 + n)]),
            front: Some(([at(2883), at(9083)], "10.83.0.250".into())),
            token: self.api_token.clone(),
            kill: self.shell("kill -s KILL node{}"),
            start: self.shell("start node{}"),
        })
    }
}
