//! Settings that do not fit this process's limits, and secrets that the machine's other users can read.

use std::fs;
use std::path::{Path, PathBuf};

use ciqadamq_os::permissions::privacy_remedy;
use ciqadamq_os::resources::files;

use super::Risk;
use crate::capacity::{most_memory, show_bytes};
use crate::sizing::Sizing;
use crate::system_limits::{disk_warning, file_warning, memory_keys};
use crate::{Config, SecretsProvider, memory_limit};

/// The risks of running this configuration on this machine.
pub fn machine_risks(config: &Config) -> Vec<Risk> {
    let open_files = files::limits().and_then(|limits| file_warning(promised_connections(config), limits.hard));
    let mut risks = Vec::from_iter(memory_limit(config).and_then(|limit| memory_risk(config, limit)));
    risks.extend(disk_warning(config).map(|(key, text)| Risk::new(key, text)));
    risks.extend(open_files.map(|text| Risk::new("mqtt.max_connections", text)));
    for (key, path) in secret_files(config).into_iter().filter(|(_, path)| is_readable_by_all(path)) {
        risks.push(Risk::new(key, format!("all users can read `{}`; {}", path.display(), privacy_remedy(&path))));
    }
    risks
}

/// A preset's limit only protects the memory, and says nothing of the devices that the site expects.
fn promised_connections(config: &Config) -> usize {
    let limit = config.mqtt.max_connections;
    let sizing = config.preset.name.and(Sizing::of(config));
    let is_the_presets = sizing.is_some_and(|sizing| sizing.connections == limit as u64);
    if is_the_presets { 0 } else { limit }
}

/// The risk of a full store on a node with this much memory.
pub fn memory_risk(config: &Config, limit_bytes: u64) -> Option<Risk> {
    let limit = limit_bytes as f64;
    let needed = most_memory(config);
    let text = format!(
        "the node has {}, but takes up to {} with a full store; add memory, or lower {}",
        show_bytes(limit),
        show_bytes(needed),
        memory_keys(config)
    );
    (needed > limit).then(|| Risk::new("limits.memory_bytes", text))
}

/// The secrets' files that only root can read, if the data directory belongs to another user. Root's own check reads
/// them, although the node cannot.
#[cfg(unix)]
pub fn root_only_secrets(config: &Config) -> Vec<Risk> {
    use std::os::unix::fs::MetadataExt as _;

    const ROOT: u32 = 0;
    const READ_BY_OTHERS: u32 = 0o044;
    let owner = config.db.data_dir().metadata().ok().map(|metadata| metadata.uid());
    let Some(user) = owner.filter(|user| *user != ROOT) else { return Vec::new() };
    let is_roots = |path: &Path| {
        path.metadata().is_ok_and(|file| file.is_file() && file.uid() == ROOT && file.mode() & READ_BY_OTHERS == 0)
    };
    let risk = |(key, path): (&str, PathBuf)| {
        let file = ciqadamq_core::shell_path(&path);
        Risk::new(key, format!("only root can read {file}, but user {user} owns the data; run `chown {user} {file}`"))
    };
    secret_files(config).into_iter().filter(|(_, path)| is_roots(path)).map(risk).collect()
}

/// Other systems have no such owners.
#[cfg(not(unix))]
pub fn root_only_secrets(_: &Config) -> Vec<Risk> {
    Vec::new()
}

fn secret_files(config: &Config) -> Vec<(&'static str, PathBuf)> {
    let dir = config.secrets.dir.as_ref().filter(|_| config.secrets.provider() == SecretsProvider::Files);
    // The check of the secrets' values reports a directory that cannot be read.
    let entries = dir.and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.map(|entry| ("secrets.dir", entry.path())).collect();
    files.extend(config.auth.pepper_file.clone().map(|path| ("auth.pepper_file", path)));
    files.sort();
    files
}

#[cfg(unix)]
fn is_readable_by_all(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    const READ: u32 = 0o004;
    const ENTER: u32 = 0o001;
    let allows = |path: &Path, right: u32| path.metadata().is_ok_and(|metadata| metadata.mode() & right != 0);
    let Ok(path) = path.canonicalize() else { return false };
    path.is_file() && allows(&path, READ) && path.ancestors().skip(1).all(|dir| allows(dir, ENTER))
}

#[cfg(not(unix))]
fn is_readable_by_all(_: &Path) -> bool {
    false
}
