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

/// A node gets one of this many equal parts of its machine's memory and free disk space, unless the options give a size.
#[derive(Debug, Clone, Copy)]
pub struct Shares {
    pub memory: u64,
    pub disk: u64,
}

impl Size {
    /// Takes a size that `args` lack from this machine, which the nodes on a loopback address share.
    pub fn plan(args: &InitArgs, hosts: &[Host], data_dir: &Path, warnings: &mut Vec<String>) -> anyhow::Result<Self> {
        let nodes_here = hosts.iter().filter(|host| host.is_loopback()).count().max(1) as u64;
        let mut size = Self::with_preset(args, data_dir, Shares { memory: nodes_here, disk: nodes_here })?;
        size.listed = args.preset.is_none().then(|| listed_limits(args, size.memory, size.disk, warnings));
        Ok(size)
    }

    /// The sizes alone, from which a preset derives the limits.
    pub fn with_preset(args: &InitArgs, data_dir: &Path, shares: Shares) -> anyhow::Result<Self> {
        Ok(Self { memory: memory(args, shares.memory)?, disk: disk(args, data_dir, shares.disk)?, listed: None })
    }
}

fn memory(args: &InitArgs, shares: u64) -> anyhow::Result<u64> {
    let share = || Some(memory_limit(&Config::default())? / shares);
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

fn disk(args: &InitArgs, data_dir: &Path, shares: u64) -> anyhow::Result<u64> {
    let free = || data_dir.ancestors().find_map(|dir| fs2::available_space(dir).ok());
    let share = || Some((free()? / shares) >> 20 << 20);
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
