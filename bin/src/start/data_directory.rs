//! Explains a start that fails on the permissions of the data directory.

use std::path::Path;

use anyhow::anyhow;
use ciqadamq_config::Config;

/// The files and directories that the node and the official plugins keep beside the user store.
const ENTRIES: &[&str] =
    &["sessions", "verifiers", "api-token", "api-url", "http-api-token", "vault-refusal", "retain", "session"];

/// Adds the remedy to a permission error, if the process cannot write to its data.
pub fn explain(config: &Config, error: anyhow::Error) -> anyhow::Error {
    // Several stores keep only the text of an I/O error.
    let text = format!("{error:#}");
    if !text.to_lowercase().contains("permission denied") {
        return error;
    }
    let users = config.db.url.path.file_name().map(Path::new);
    let entries: Vec<_> = users.into_iter().chain(ENTRIES.iter().map(Path::new)).collect();
    match ciqadamq_permissions::directory_remedy(&config.db.data_dir(), &entries) {
        Some(remedy) => anyhow!("{text}; {remedy}"),
        None => error,
    }
}
