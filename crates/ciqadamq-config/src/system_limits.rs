//! Warns of settings that do not fit the process's limits of memory, disk space and open files.

use ciqadamq_broker::ResourceMonitor;
use ciqadamq_os::resources::memory::MemoryLimit;
use ciqadamq_os::resources::{Caller, files};

use crate::capacity::{most_disk, most_memory, show_bytes, stated_disk};
use crate::{Config, Durability};

/// A lower limit is worth a warning even without `mqtt.max_connections`.
const OPEN_FILES_LOW: u64 = 4096;

/// The lowest of `limits.memory_bytes`, the cgroup's limit and the machine's memory, if any is known.
pub fn memory_limit(config: &Config) -> Option<u64> {
    MemoryLimit::find(config.limits.memory_bytes).bytes()
}

/// The highest `mqtt.max_connections` that suits the open file limit, if the system has one.
pub fn connection_limit() -> Option<u64> {
    let allowed = files::allowed(files::limits()?.hard, Caller::Client);
    // The rest is for the files that are open already, and for the reserve of trusted logins.
    Some(allowed / 20 * 19)
}

/// Gives the level of the memory alarm, if the room for a password hash lowers it.
pub fn lowered_alarm(config: &Config) -> Option<String> {
    let limit = memory_limit(config)?;
    let level = ResourceMonitor::alarm_bytes(limit, u64::from(config.auth.argon2.m_cost) << 10);
    (level < ResourceMonitor::alarm_bytes(limit, 0)).then(|| {
        let (level, limit) = (show_bytes(level as f64), show_bytes(limit as f64));
        format!("the memory alarm starts at {level} of {limit}, to leave room for a password hash (auth.argon2.m_cost)")
    })
}

pub(crate) fn warnings(config: &Config) -> Vec<String> {
    let memory = memory_limit(config);
    let mut warnings: Vec<String> = memory.map(|limit| memory_warnings(config, limit)).unwrap_or_default();
    warnings.extend(disk_warning(config).map(|(key, text)| format!("{key} {text}")));
    // The broker raises its soft limit when it starts.
    warnings.extend(files::limits().and_then(|limits| file_warning(config.mqtt.max_connections, limits.hard)));
    warnings
}

fn memory_warnings(config: &Config, limit: u64) -> Vec<String> {
    let mut warnings: Vec<String> = Vec::new();
    let shown = show_bytes(limit as f64);
    if config.limits.memory_bytes > limit {
        warnings.push(match config.preset.memory == Some(config.limits.memory_bytes) {
            true => format!("preset.memory is more than the {shown} that the cgroup or machine allows"),
            false => format!("limits.memory_bytes has no effect: the cgroup or machine allows only {shown}"),
        });
    }
    let needed = most_memory(config);
    if needed > limit as f64 {
        warnings.push(format!(
            "the memory limit is {shown}, but this node needs about {} with a full store; add memory, or lower {}",
            show_bytes(needed),
            memory_keys(config)
        ));
    }
    warnings
}

/// The keys that decide how much memory a node can take.
pub(crate) fn memory_keys(config: &Config) -> &'static str {
    match config.preset.name {
        Some(_) => "preset.memory, or the limits that override the preset's",
        None if config.mqtt.durability == Durability::Memory => "mqtt.msg_max_bytes or mqtt.max_connections",
        None => "mqtt.msg_max_memory_bytes or mqtt.max_connections",
    }
}

/// The store may grow to the stated size of the disk, so the data directory's file system must be that large.
pub(crate) fn disk_warning(config: &Config) -> Option<(&'static str, String)> {
    let (key, _) = stated_disk(config)?;
    let data_dir = std::path::absolute(config.db.data_dir()).ok()?;
    let real = data_dir.ancestors().find_map(|dir| fs2::total_space(dir).ok())? as f64;
    let needed = most_disk(config);
    let text = format!(
        "lets a full store take up to {}, but the data directory's disk has {}; lower it, or add disk space",
        show_bytes(needed),
        show_bytes(real)
    );
    (needed > real).then_some((key, text))
}

pub(crate) fn file_warning(max_connections: usize, limit: u64) -> Option<String> {
    let allowed = files::allowed(limit, Caller::Client);
    let is_low = match max_connections as u64 {
        0 => limit < OPEN_FILES_LOW,
        wanted => wanted >= allowed,
    };
    is_low.then(|| {
        format!(
            "the open file limit of {limit} allows fewer than {allowed} connections; \
             raise the hard limit (ulimit -Hn, LimitNOFILE), or set a lower mqtt.max_connections"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_limits_that_do_not_fit_are_warned_of() {
        let mut config = Config::default();
        assert!(memory_warnings(&config, 1 << 30).is_empty() && file_warning(0, 4096).is_none());
        assert!(memory_warnings(&config, 256 << 20).is_empty());
        config.mqtt.msg_max_memory_bytes = 180_000_000;
        assert!(memory_warnings(&config, 256 << 20)[0].contains("needs about 340 MB"));
        assert!(file_warning(0, 400).is_some_and(|text| text.contains("fewer than 240 connections")));

        config.mqtt.max_connections = 100_000;
        config.limits.memory_bytes = 2 << 30;
        assert_eq!(memory_warnings(&config, 1 << 30).len(), 2);
        assert!(memory_warnings(&config, 1 << 30)[1].contains("needs about 1.6 GB"));
        assert!(file_warning(100_000, 100_000).is_some() && file_warning(100_000, 101_000).is_none());
    }

    #[test]
    fn a_stated_disk_must_exist() {
        let warning = |disk: &str| {
            let preset = format!("preset = {{ name = 'chat', memory = '1GB', disk = '{disk}' }}");
            disk_warning(&crate::from_text(&preset).unwrap())
        };
        assert_eq!(warning("1GB"), None);
        let (key, text) = warning("100000TB").unwrap();
        assert!(key == "preset.disk" && text.contains("the data directory's disk has"), "{text}");
    }
}
