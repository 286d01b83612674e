//! Explains why the process may not use a file, and gives the command that corrects it.
//!
//! A mounted file keeps the owner that it has on the host, and an operator seldom knows the user of a container. An
//! explanation therefore names both.

#[cfg(unix)]
mod unix;

use std::io::{Error, ErrorKind};
use std::path::Path;

#[cfg(unix)]
use unix as system;
#[cfg(unix)]
pub use unix::user_and_group;

/// Adds the cause and the remedy to a permission error from reading `path`. Other errors stay as they are.
pub fn explain_read(path: &Path, error: Error) -> Error {
    with_remedy(error, || system::read_remedy(path))
}

/// Like [`explain_read`], for an error from creating a file in `dir`.
pub fn explain_create(dir: &Path, error: Error) -> Error {
    with_remedy(error, || system::directory_remedy(dir, &[]))
}

/// The cause and the remedy if the process cannot write to `dir`, or to anything in and below these `entries` of it.
pub fn directory_remedy(dir: &Path, entries: &[&Path]) -> Option<String> {
    system::directory_remedy(dir, entries)
}

/// The cause that [`directory_remedy`] would give, without a command. It suits a process that may not be the one that
/// uses `dir`, which must be absolute.
pub fn directory_obstacle(dir: &Path, entries: &[&Path]) -> Option<String> {
    system::directory_obstacle(dir, entries)
}

/// Whether nobody can write to `path`, whatever its owner and mode.
pub fn is_on_read_only_mount(path: &Path) -> bool {
    system::is_on_read_only_mount(path)
}

/// The command that makes a file private, and leaves it readable for this process.
pub fn privacy_remedy(path: &Path) -> String {
    system::handover_remedy(path).unwrap_or_else(|| "run chmod 600".into())
}

fn with_remedy(error: Error, remedy: impl FnOnce() -> Option<String>) -> Error {
    match (error.kind() == ErrorKind::PermissionDenied).then(remedy).flatten() {
        Some(remedy) => Error::new(error.kind(), format!("{error}; {remedy}")),
        None => error,
    }
}

/// Other systems have no owners and modes of this kind.
#[cfg(not(unix))]
mod system {
    use std::path::Path;

    pub fn read_remedy(_: &Path) -> Option<String> {
        None
    }

    pub fn directory_remedy(_: &Path, _: &[&Path]) -> Option<String> {
        None
    }

    pub fn directory_obstacle(_: &Path, _: &[&Path]) -> Option<String> {
        None
    }

    pub fn is_on_read_only_mount(_: &Path) -> bool {
        false
    }

    pub fn handover_remedy(_: &Path) -> Option<String> {
        None
    }
}
