//! Reads what is usable in a configuration with problems, to find the node that still runs with its last good one.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use ciqadamq_core::file_text;
use toml_edit::Document;

use super::model::Config;
use super::read::Reading;
use super::{Overrides, files, include, layout};

/// At most this many lines that are not TOML are skipped.
const BROKEN_LINES_MAX: usize = 32;

/// The valid values, and the defaults for the rest. It is not checked, so no node may start with it.
pub fn salvage(overrides: &Overrides) -> Config {
    let variable = |name: &str| -> Option<OsString> { std::env::var_os(name) };
    let from_variable = variable("CIQADAMQ_CONFIG").map(PathBuf::from);
    let source = files::locate(overrides.file.as_deref(), from_variable.as_deref(), Path::is_file);
    let files = source.path().and_then(|path| include::follow(path, usable_text).ok()).unwrap_or_default();
    let mut reading = Reading::of(&files.layers, variable);
    layout::follow_stored_data(&mut reading.config.db);
    reading.config
}

fn usable_text(path: &Path) -> std::io::Result<String> {
    let bytes = ciqadamq_os::files::read(path, files::FILE_BYTES_MAX)?;
    Ok(without_broken_lines(String::from_utf8_lossy(file_text(&bytes).expose()).into_owned()))
}

fn without_broken_lines(mut text: String) -> String {
    for _ in 0..BROKEN_LINES_MAX {
        let Some(span) = Document::parse(text.as_str()).err().and_then(|error| error.span()) else { break };
        let Some((before, after)) = text.split_at_checked(span.start) else { break };
        let start = before.rfind('\n').map_or(0, |at| at + 1);
        let end = after.find('\n').map_or(text.len(), |at| span.start + at);
        text.replace_range(start..end, "");
    }
    text
}
