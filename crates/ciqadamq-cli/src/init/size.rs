//! Decides the memory, the disk space and the limits of a new site's nodes.

use std::path::Path;

use anyhow::{Context as _, ensure};
use ciqadamq_config::sizing::{DISK_MIN, MEMORY_MIN, Sizing};
use ciqadamq_config::{Config, connection_limit, memory_limit, show_large_size};

use super::InitArgs;
use super::host::Host;

/// The size of each node.
pub struct Size {
    /// In bytes, as is the disk.
    pub memory: u64,
    pub disk: u64,
    /// The limits that the files list, beside each of the chat settings. `None` with a preset, which derives them.
    pub listed: Option<Sizing>,
}

impl Size {
    /// Takes a size that `args` lack from this machine, which the nodes on a loopback address share.
    pub fn plan(args: &InitArgs, hosts: &[Host], data_dir: &Path, warnings: &mut Vec<String>) -> anyhow::Result<Self> {
        let nodes_here = hosts.iter().filter(|host| host.is_loopback()).count().max(1) as u64;
        let memory = memory(args, nodes_here)?;
        let disk = disk(args, data_dir, nodes_here)?;
        let listed = args.preset.is_none().then(|| listed_limits(args, memory, disk, warnings));
        Ok(Self { memory, disk, listed })
    }
}

fn memory(args: &InitArgs, nodes_here: u64) -> anyhow::Result<u64> {
    let share = || Some(memory_limit(&Config::default())? / nodes_here);
    let memory = args.memory.or_else(share).context("this system does not report its memory; use --memory")?;
    ensure!(
        memory >= MEMORY_MIN,
        "a node needs at least {} of memory, and would have {}MB; give more, as in --memory 1GB",
        show_large_size(MEMORY_MIN),
        memory >> 20
    );
    let is_rounded = args.memory.is_none() && args.preset.is_some();
    Ok(if is_rounded { memory >> 20 << 20 } else { memory })
}

fn disk(args: &InitArgs, data_dir: &Path, nodes_here: u64) -> anyhow::Result<u64> {
    let free = || data_dir.ancestors().find_map(|dir| fs2::available_space(dir).ok());
    let share = || Some((free()? / nodes_here) >> 20 << 20);
    let disk = args.disk.or_else(share).context("this system does not report its free disk space; use --disk")?;
    ensure!(
        disk >= DISK_MIN,
        "a node needs at least {} of disk space, and would have {}MB; give more, as in --disk 20GB",
        show_large_size(DISK_MIN),
        disk >> 20
    );
    Ok(disk)
}

/// These limits keep the connections within this process's open file limit.
fn listed_limits(args: &InitArgs, memory: u64, disk: u64, warnings: &mut Vec<String>) -> Sizing {
    let mut own = Config::default();
    if args.tls_cert.is_some() {
        own.mqtt.tls_addr = own.mqtt.tcp_addr.take();
    }
    let mut limits = Sizing::new(memory, disk, &own);
    if let Some(allowed) = connection_limit().filter(|allowed| *allowed < limits.connections) {
        warnings.push(format!(
            "the open file limit allows {allowed} connections, and the memory {}; for more, raise that limit \
             (ulimit -Hn, LimitNOFILE) and mqtt.max_connections",
            limits.connections
        ));
        limits.connections = allowed;
    }
    limits
}
