//! The CPU time and the memory of this process, from `/proc`.

use std::fs;
use std::time::Instant;

use anyhow::Context as _;

/// The unit of CPU time in `/proc`, on every common architecture.
const TICKS_PER_SEC: f64 = 100.0;

pub struct Usage {
    pub at: Instant,
    /// The CPU time of all threads except the clients' thread.
    pub node_cpu_secs: f64,
    pub clients_cpu_secs: f64,
    pub resident_bytes: f64,
    pub peak_bytes: f64,
}

impl Usage {
    /// Call it on the clients' thread.
    pub fn now() -> anyhow::Result<Self> {
        Self::read().context("cannot read /proc; this benchmark needs Linux")
    }

    fn read() -> Option<Self> {
        let clients_cpu_secs = cpu_secs("/proc/thread-self/stat")?;
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let bytes = |field: &str| Some(number(status.split_once(field)?.1, 0)? * 1024.0);
        Some(Self {
            at: Instant::now(),
            node_cpu_secs: cpu_secs("/proc/self/stat")? - clients_cpu_secs,
            clients_cpu_secs,
            resident_bytes: bytes("VmRSS:")?,
            peak_bytes: bytes("VmHWM:")?,
        })
    }
}

fn cpu_secs(file: &str) -> Option<f64> {
    const USER_TIME: usize = 11;
    const SYSTEM_TIME: usize = 12;
    let stat = fs::read_to_string(file).ok()?;
    let after_name = stat.rsplit_once(')')?.1;
    Some((number(after_name, USER_TIME)? + number(after_name, SYSTEM_TIME)?) / TICKS_PER_SEC)
}

fn number(text: &str, position: usize) -> Option<f64> {
    text.split_whitespace().nth(position)?.parse().ok()
}
