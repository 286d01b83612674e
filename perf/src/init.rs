//! A single node whose configuration `ciqadamq init` writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use crate::config::Place;

/// The site's directory, below that of the node.
const SITE: &str = "site";

/// Runs `init` with these options in `dir`, appends `sections` to the configuration, and returns its path.
///
/// The node gets the ports of `place` and this management token. It reports presence without a grace period, which would
/// only make the preparation longer. Without the preset, its backend gets single requests.
pub fn write_site(
    binary: &Path,
    options: &[String],
    sections: &str,
    dir: &Path,
    place: &Place,
    token: &str,
) -> anyhow::Result<PathBuf> {
    let mut init = Command::new(binary);
    init.args(["init", SITE, "--data-dir", "data"]).args(options).current_dir(dir).env_clear().stdin(Stdio::null());
    let output = init.output().with_context(|| format!("`{}` cannot be started", binary.display()))?;
    ensure!(output.status.success(), "`init` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    fs::write(dir.join(SITE).join("secrets/api-token"), token)?;
    // The management token then also imports the users.
    fs::remove_file(dir.join(SITE).join("secrets/repl-token"))?;

    let path = dir.join(SITE).join("ciqadamq.toml");
    let mut text = fs::read_to_string(&path)?;
    let mut edits =
        vec![("tcp_addr", place.mqtt.to_string()), ("ws_addr", place.ws.to_string()), ("addr", place.api.to_string())];
    if text.contains("[preset]") {
        text += "\n[presence]\ngrace_secs = 0\n";
    } else {
        text = text.replace("\nbatches = true\n", "\nbatches = false\n");
        edits.push(("grace_secs", "0s".to_owned()));
    }
    for (key, value) in edits {
        let line = text.lines().find(|line| line.starts_with(&format!("{key} = ")));
        let line = line.with_context(|| format!("`init` has not written the key `{key}`"))?;
        text = text.replace(&format!("\n{line}\n"), &format!("\n{key} = \"{value}\"\n"));
    }
    fs::write(&path, text + sections)?;
    Ok(path)
}

/// The token that `init` has made for the backend of the node in `dir`.
pub fn backend_token(dir: &Path) -> anyhow::Result<String> {
    let variables = fs::read_to_string(dir.join(SITE).join("backend.env"))?;
    let token = variables.lines().find_map(|line| line.strip_prefix("CIQADAMQ_API_TOKEN="));
    Ok(token.context("backend.env has no token")?.to_owned())
}
