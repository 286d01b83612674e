//! The tasks of this repository: `cargo xtask help`.
//!
//! Each task has its own file. All tasks go through [`cargo`], which provides the protobuf compiler, so that a machine
//! with a Rust toolchain, a C/C++ compiler and make can build everything.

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
    /// Measure the RabbitMQ import, and the cost of an imported user
    PerfRabbitmq(rabbitmq::Measure),
    /// Measure the CPU time per message between MQTT devices and an AMQP backend, beside a real RabbitMQ
    PerfAmqp(rabbitmq::MeasureAmqp),
    /// Measure 1,000 logins through a slow HTTP authentication service, beside a real RabbitMQ
    PerfAuthHttp(rabbitmq::Server),
    /// Measure both Kafka bridges on librdkafka's mock, alone or beside those of another binary
    PerfKafka(kafka::Measure),
    /// The same as `test --with-checks`
    Ci {
        /// Run the simulations and the fuzzers even if their code is that of the last release
        #[arg(long)]
        everything: bool,
    },
    /// Throughput, latency and CPU of deliveries, alone or against other brokers
    #[command(disable_help_flag = true)]
    Perf(perf::Args),
    /// CPU and memory for growing numbers of clients, idle and with messages
    #[command(disable_help_flag = true)]
    PerfResources(perf::Args),
    /// How long clients wait to connect and to subscribe on a cluster, and what idle nodes cost
    #[command(disable_help_flag = true)]
    PerfConnects(perf::Args),
    /// How long logins and messages take beside silent sockets, password guesses and a stalled subscriber
    #[command(disable_help_flag = true)]
    PerfStorms(perf::Args),
    /// Broadcasts, pauses, memory and restarts with up to a million sessions, and the loss of a node
    #[command(disable_help_flag = true)]
    PerfScale(perf::Args),
    /// Memory, logins, broadcasts and pauses with up to a million online connections, over in-memory streams
    #[command(disable_help_flag = true)]
    PerfMillion(perf::Args),
    /// Rehearse a chat service whose workers are down, with greedy users and the loss of a node
    #[command(disable_help_flag = true)]
    PerfRehearsal(perf::Args),
    /// One message for a list of users, beside a separate publish for each of them
    #[command(disable_help_flag = true)]
    PerfRooms(perf::Args),
    /// A work queue beside a plain group, publishes with and without idempotency keys, and NATS JetStream
    #[command(disable_help_flag = true)]
    PerfWork(perf::Args),
    /// A text's whole path through an HTTP backend: requests, syncs, CPU time, latency and the highest rate
    #[command(disable_help_flag = true)]
    PerfTexts(perf::Args),
    /// What an absence, a lost disk and a purge cost with 5 GB on each of three nodes
    #[command(disable_help_flag = true)]
    PerfStorage(perf::Args),
    /// Latencies, a burst and the failover on three nodes with a round trip between them and slow syncs
    #[command(disable_help_flag = true)]
    PerfZones(perf::Args),
    /// Many clients and as many messages as are sustained, for minutes: losses, and memory over time
    #[command(disable_help_flag = true)]
    PerfSoak(perf::Args),
    /// Where the broker's CPU time goes under a workload
    #[command(disable_help_flag = true)]
    Flamegraph(perf::Args),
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
        Task::PerfRabbitmq(args) => rabbitmq::measure(&args),
        Task::PerfAmqp(args) => rabbitmq::measure_amqp(&args),
        Task::PerfAuthHttp(server) => rabbitmq::measure_auth_http(&server),
        Task::PerfKafka(args) => kafka::measure(&args),
        Task::Ci { everything } => test::run(&test::Args::ci(everything)),
        Task::Perf(args) => perf::run("perf", &args),
        Task::PerfResources(args) => perf::run("perf-resources", &args),
        Task::PerfConnects(args) => perf::run("perf-connects", &args),
        Task::PerfStorms(args) => perf::run("perf-storms", &args),
        Task::PerfScale(args) => perf::run("perf-scale", &args),
        Task::PerfMillion(args) => perf::run_million(&args),
        Task::PerfRehearsal(args) => perf::run("perf-rehearsal", &args),
        Task::PerfRooms(args) => perf::run("perf-rooms", &args),
        Task::PerfWork(args) => perf::run("perf-work", &args),
        Task::PerfTexts(args) => perf::run("perf-texts", &args),
        Task::PerfStorage(args) => perf::run("perf-storage", &args),
        Task::PerfZones(args) => perf::run("perf-zones", &args),
        Task::PerfSoak(args) => perf::run("perf-soak", &args),
        Task::Flamegraph(args) => perf::run("flamegraph", &args),
    }
}
