//! Tells whether this process can use the data directory. It changes nothing there.

use std::path::{self, Path};

use crate::Config;

/// The files and directories that the node and the official plugins keep beside the user store.
const ENTRIES: &[&str] = &[
    "sessions",
    "verifiers",
    "api-token",
    "api-url",
    "http-api-token",
    "listeners.json",
    "oidc-keys",
    "token-hashes",
    "vault-refusal",
    "retain",
    "session",
];

/// The cause and the remedy if the process lacks a permission for its data.
pub fn permission_remedy(config: &Config) -> Option<String> {
    ciqadamq_os::permissions::directory_remedy(&config.db.data_dir(), &entries(config))
}

/// Fails if a file has the place of a directory that a start needs.
///
/// A missing permission gives only a warning, because the node may run as another user, get a volume, or not use that
/// entry. The warning has no command, because one for this user could lock the node's user out.
pub fn check(config: &Config) -> Result<Option<String>, String> {
    let dir = config.db.data_dir();
    let dir = path::absolute(&dir).unwrap_or(dir);
    let Some(nearest) = dir.ancestors().find(|ancestor| ancestor.exists()) else { return Ok(None) };
    let sessions = config.keeps_sessions().then(|| dir.join("sessions"));
    let mut directories = [config.db.url.path.as_path(), nearest].into_iter().chain(sessions.as_deref());
    if let Some(file) = directories.find(|path| path.exists() && !path.is_dir()) {
        let (dir, file) = (dir.display(), file.display());
        return Err(format!("db.url: the data directory `{dir}` is unusable: `{file}` is not a directory"));
    }
    let cause = if ciqadamq_os::permissions::is_on_read_only_mount(nearest) {
        Some(format!("`{}` is on a read-only file system, so the node needs a writable mount", nearest.display()))
    } else {
        let advice = "run the check as the node's user; a start that fails for this reason prints the remedy";
        ciqadamq_os::permissions::directory_obstacle(&dir, &entries(config)).map(|cause| format!("{cause}; {advice}"))
    };
    let verb = if nearest == dir { "write to all of" } else { "create" };
    Ok(cause.map(|cause| format!("this process cannot {verb} the data directory `{}`: {cause}", dir.display())))
}

fn entries(config: &Config) -> Vec<&Path> {
    let users = config.db.url.path.file_name().map(Path::new);
    users.into_iter().chain(ENTRIES.iter().map(Path::new)).collect()
}
