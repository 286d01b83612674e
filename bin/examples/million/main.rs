//! `cargo xtask perf million`: one node with more online connections than a process may open sockets.
//!
//! The node runs in this process, and gets in-memory streams in place of the gate's sockets. One thread runs all clients,
//! so that their CPU time can be told from the node's. `perf/README.md` gives the method.

#[path = "../../src/allocator.rs"]
mod allocator;
mod clients;
mod network;
mod packets;
mod phases;
mod site;
mod usage;

use std::time::Duration;

use clap::Parser;

use crate::phases::Benchmark;
use crate::site::Site;

/// Measures one node with many online connections. It needs Linux, and about 8 kB of memory for each connection.
#[derive(Parser)]
#[command(bin_name = "cargo xtask perf million")]
struct Args {
    /// Online devices, three for each user
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    connections: u32,
    /// Private messages, each for all devices of one user
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1..))]
    messages: u32,
    /// The length of the idle phase
    #[arg(long, default_value_t = 60)]
    idle_secs: u16,
    /// The run fails if the work of one phase takes longer
    #[arg(long, default_value_t = 600)]
    phase_secs_max: u16,
}

fn main() -> anyhow::Result<()> {
    run(&Args::parse())
}

fn run(args: &Args) -> anyhow::Result<()> {
    let devices = args.connections as usize;
    let idle = Duration::from_secs(args.idle_secs.into());
    let limit = Duration::from_secs(args.phase_secs_max.into());
    let site = Site::start(devices, limit)?;
    let mut benchmark = Benchmark::new(&site, devices, limit)?;
    benchmark.first_logins()?;
    benchmark.idle(idle)?;
    benchmark.scrape(&site)?;
    benchmark.private_messages(args.messages as usize)?;
    benchmark.broadcast(0)?;
    benchmark.broadcast(1)?;
    benchmark.reconnect()?;
    benchmark.drain(site)
}

#[cfg(target_os = "linux")]
#[test]
fn devices_without_sockets_get_their_messages_and_resume_their_sessions() -> anyhow::Result<()> {
    run(&Args { connections: 301, messages: 150, idle_secs: 0, phase_secs_max: 60 })
}
