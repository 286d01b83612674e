//! The tasks of this repository: `cargo xtask help`.
//!
//! Each task has its own file. All tasks go through [`cargo`], which gives the builds the same environment, so
//! that they share their work.

mod areas;
mod built;
mod cargo;
mod changed;
mod chat;
mod client;
mod cluster;
mod cross;
mod deny;
mod dist;
mod docs;
mod e2e;
mod faults;
mod features;
mod files;
mod fmt;
mod fuzz;
mod haproxy;
mod image;
mod inventory;
mod kafka;
mod layers;
mod lint;
mod notices;
mod perf;
mod phases;
mod plugins;
mod process;
mod quick_start;
mod rabbitmq;
mod release;
mod requirements;
mod run;
mod rustdoc;
mod simulate;
mod slow_checks;
mod suite;
mod targets;
mod test;
mod tools;
mod versions;
mod wire_forms;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", about = "The tasks of this repository", disable_version_flag = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Build and start the broker, and say what to do next; data goes to ./data
    Run(run::Args),
    /// Start the chat example: a broker, a backend and a web page
    Chat,
    /// Build and run the tests, and install the tools that they need
    Test(test::Args),
    /// Run `cargo test -p` for auth, the topic ACL, the user store and REST, each with a build of its own
    Plugins,
    /// Build all tests, and fail if the sources have one that the suite does not run
    Inventory,
    /// Build the manual with its search in target/manual/html, and check its links
    Docs,
    /// Build a tarball and a Debian package, or the JavaScript client's downloads, in target/dist
    Dist(dist::Args),
    /// Build for 64-bit ARM Linux and run the quick start under QEMU; type-check for macOS and Windows
    Cross(cross::Args),
    /// Print the licences and notices of the third-party code in the packages and the image
    Notices(dist::Features),
    /// Build the container image, with Docker or Buildah
    Image(image::Args),
    /// Check a release's tag, make its image, complete its downloads, or publish it
    Release(release::Args),
    /// Run the session log and the user directory under simulated faults
    Simulate(simulate::Args),
    /// Run the fuzz targets
    Fuzz(fuzz::Args),
    /// Format the Rust code and the Markdown
    Fmt,
    /// Formatting, clippy, documentation, licences, workflows
    Lint,
    /// Check the dependencies against the RustSec advisories; needs the network
    Advisories,
    /// Start a cluster on this machine, and say how to try it
    ClusterUp(cluster::Up),
    /// Stop the cluster and keep its data
    ClusterDown,
    /// Print each node's status; fails unless all are ready and agree
    ClusterStatus,
    /// Kill one node with SIGKILL
    ClusterKill(cluster::One),
    /// Start a stopped node, and add it to the cluster if it is not a member
    ClusterStart(cluster::One),
    /// Print a node's log
    ClusterLogs(cluster::One),
    /// Start a cluster and HAProxy, here or with Docker, run the tests of several nodes against it, and end it
    E2e(e2e::Args),
    /// Kill and pause nodes of a cluster under load, or run an ordinary week, and check that nothing acknowledged is lost
    Faults(faults::Args),
    /// Compare verdicts and AMQP behaviour with a real RabbitMQ, and run its management tools against the broker
    Rabbitmq(rabbitmq::Compare),
    /// The same as `test --with-checks`
    Ci {
        /// Run the simulations and the fuzzers even if their code is that of the last release
        #[arg(long)]
        everything: bool,
    },
    /// Run a benchmark; `perf --help` lists them
    Perf(perf::Args),
}

fn main() -> ExitCode {
    match run(Cli::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        // Print the error without a backtrace, even if `RUST_BACKTRACE` is set, because it is meant for the person who
        // ran the task.
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> anyhow::Result<()> {
    match task {
        Task::Run(args) => run::run(&args),
        Task::Chat => chat::run(),
        Task::Test(args) => test::run(&args),
        Task::Plugins => plugins::test_alone(),
        Task::Inventory => inventory::check(true),
        Task::Docs => docs::run(),
        Task::Dist(args) => dist::run(&args),
        Task::Cross(args) => cross::run(&args),
        Task::Notices(features) => notices::run(&features),
        Task::Image(args) => image::run(&args),
        Task::Release(args) => release::run(&args),
        Task::Simulate(args) => simulate::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Fmt => fmt::run(),
        Task::Lint => lint::run(),
        Task::Advisories => deny::advisories(),
        Task::ClusterUp(args) => cluster::up(&args),
        Task::ClusterDown => cluster::down(),
        Task::ClusterStatus => cluster::status(),
        Task::ClusterKill(args) => cluster::kill(&args),
        Task::ClusterStart(args) => cluster::start_one(&args),
        Task::ClusterLogs(args) => cluster::logs(&args),
        Task::E2e(args) => e2e::run(&args),
        Task::Faults(args) => faults::run(&args),
        Task::Rabbitmq(args) => rabbitmq::compare(&args),
        Task::Ci { everything } => test::run(&test::Args::ci(everything)),
        Task::Perf(args) => perf::run(&args),
    }
}
