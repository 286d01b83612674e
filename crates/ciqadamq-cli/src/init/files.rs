//! Writes the files of a site.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::path::{self, Component, Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use ciqadamq_os::permissions::explain_create;
use tempfile::NamedTempFile;

use super::site::Site;

/// Makes a path independent of the working directory. Symbolic links stay, because certbot renews by changing them.
pub fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    let mut result = PathBuf::new();
    for component in path::absolute(path).with_context(|| format!("cannot resolve `{}`", path.display()))?.components()
    {
        if component == Component::ParentDir && !result.is_symlink() {
            result.pop();
        } else {
            result.push(component);
        }
    }
    let is_text = result.to_str().is_some_and(|text| !text.contains(char::is_control));
    ensure!(is_text, "the path {result:?} is not UTF-8, or has a control character; rename it");
    Ok(result)
}

/// Writes each text to its path, or none, and replaces nothing. Only the owner can read the files.
pub fn create(site: &Site<'_>, contents: &[(PathBuf, String)]) -> anyhow::Result<()> {
    check_unused(site, contents)?;
    let secrets_dir = site.secrets_dir();
    fs::create_dir_all(&site.dir).map_err(|error| cannot_create(&site.dir, error))?;
    private_dir(&secrets_dir).map_err(|error| cannot_create(&secrets_dir, error))?;

    let mut created = Vec::new();
    let written = contents.iter().try_for_each(|(path, text)| {
        let mut file = private_file(path).map_err(|error| cannot_create(path, error))?;
        created.push(path);
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| cannot_create(path, error))
    });
    if written.is_err()
        && let Err(error) = created.iter().try_for_each(fs::remove_file).and_then(|()| fs::remove_dir(&secrets_dir))
    {
        eprintln!("warning: `{}` keeps a part of the site: {error}", site.dir.display());
    }
    written
}

/// Replaces a file in one step. Only the owner can read it.
pub fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let write = || {
        let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        file.write_all(text.as_bytes())?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|error| cannot_create(path, error))
}

/// An existing store counts too, because smaller limits would drop its messages.
fn check_unused(site: &Site<'_>, contents: &[(PathBuf, String)]) -> anyhow::Result<()> {
    let directories = site.nodes.iter().map(|node| &node.data_dir).chain([&site.dir]);
    if let Some(file) = directories.flat_map(|dir| dir.ancestors()).find(|path| path.exists() && !path.is_dir()) {
        bail!("`{}` is not a directory; choose another path", file.display());
    }
    let secrets_dir = site.secrets_dir();
    let files = contents.iter().map(|(path, _)| path.clone()).filter(|path| !path.starts_with(&secrets_dir));
    let stores = site.nodes.iter().flat_map(|node| ["users", "sessions"].map(|store| node.data_dir.join(store)));
    require_absent(files.chain([site.secrets_dir()]).chain(stores))
}

/// Fails with a list of the paths that exist.
pub(crate) fn require_absent(paths: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
    let taken = paths.filter(|path| path.symlink_metadata().is_ok());
    let lines: String = taken.map(|path| format!("\n  {}", path.display())).collect();
    ensure!(lines.is_empty(), "init overwrites nothing; choose another directory, or move these away:{lines}");
    Ok(())
}

pub(crate) fn private_dir(path: &Path) -> io::Result<()> {
    #[cfg_attr(not(unix), allow(unused_mut))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

fn private_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path)
}

pub(crate) fn cannot_create(path: &Path, error: io::Error) -> anyhow::Error {
    let error = explain_create(path.parent().unwrap_or(path), error);
    anyhow::anyhow!("cannot create `{}`: {error}", path.display())
}
