//! Lists our own files without Git, which a source archive or the copy of CI may lack.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The directories with files that are not ours, besides hidden ones.
const FOREIGN: [&str; 3] = ["target", "node_modules", "site-packages"];

/// The files in and below `dir`, sorted. It follows no symbolic link.
pub fn below(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type()?;
        if kind.is_file() {
            files.push(entry.path());
        } else if kind.is_dir() && !name.starts_with('.') && !FOREIGN.contains(&name.as_str()) {
            files.extend(below(&entry.path())?);
        }
    }
    files.sort();
    Ok(files)
}
