//! Generates and stores a token for a node that has none configured.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ciqadamq_core::{Secret, file_text};
use rand::TryRngCore;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::tokens::{TOKEN_BYTES_MAX, TOKEN_BYTES_MIN, TokenError, check_token};

/// The number of random bytes in a generated token.
const TOKEN_RANDOM_BYTES: usize = 32;

/// Why there is no token from this file.
#[derive(Debug, Error)]
pub enum TokenFileError {
    /// Reading or writing failed.
    #[error("token file `{}`: {what}", path.display())]
    Io {
        /// The file's path.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// All users of the machine can access the file.
    #[error("token file `{}` is readable by others; run chmod 600 {}", path.display(), path.display())]
    Exposed {
        /// The file's path.
        path: PathBuf,
    },
    /// The path is not a regular file.
    #[error("token file `{}` is not a regular file; remove it or configure a token", path.display())]
    NotAFile {
        /// The path.
        path: PathBuf,
    },
    /// The file does not hold a valid token.
    #[error("token file `{}`: {reason}; remove the file to generate a new token", path.display())]
    Content {
        /// The file's path.
        path: PathBuf,
        /// The problem.
        reason: TokenError,
    },
    /// The operating system supplied no random bytes.
    #[error("no random bytes for a token")]
    Random,
}

/// Reads the token at `path`, or makes one and puts it there, readable by its owner alone.
///
/// A new file is written under a temporary name, synced and then linked into place. It therefore never holds half a
/// token, and two processes that race end with the same one. An existing file is read with [`file_text`]. On Unix, a
/// file that all users can access is refused.
pub fn load_or_create_token_file(path: &Path) -> Result<Secret, TokenFileError> {
    if let Some(token) = load(path)? {
        return Ok(token);
    }
    let mut random = Zeroizing::new([0u8; TOKEN_RANDOM_BYTES]);
    rand::rngs::OsRng.try_fill_bytes(random.as_mut_slice()).map_err(|_| TokenFileError::Random)?;
    let token = Zeroizing::new(URL_SAFE_NO_PAD.encode(random.as_slice()));
    if create(path, &token)? {
        tracing::info!(path = %path.display(), "token generated");
        return Ok(Secret::new(token.as_bytes()));
    }
    // Another process created the file first, so use its token.
    load(path)?.ok_or_else(|| io_error(path, "was deleted while being read", io::ErrorKind::NotFound.into()))
}

fn load(path: &Path) -> Result<Option<Secret>, TokenFileError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(io_error(path, "cannot be opened", e)),
    };
    // Examine the open file and not the path, which may name another file by now.
    let metadata = file.metadata().map_err(|e| io_error(path, "cannot be examined", e))?;
    if !metadata.is_file() {
        return Err(TokenFileError::NotAFile { path: path.into() });
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        // The group may have access, as with TLS keys: Kubernetes' `fsGroup` gives it to every file of a volume.
        if metadata.permissions().mode() & 0o007 != 0 {
            return Err(TokenFileError::Exposed { path: path.into() });
        }
    }
    let mut bytes = Zeroizing::new(Vec::new());
    // Leaves room for UTF-16 and blank lines.
    let room = 3 * TOKEN_BYTES_MAX as u64;
    file.take(room).read_to_end(&mut bytes).map_err(|e| io_error(path, "cannot be read", e))?;
    let text = file_text(&bytes);
    let token = text.expose().trim_ascii();
    let is_long = |()| if token.len() < TOKEN_BYTES_MIN { Err(TokenError::TooShort) } else { Ok(()) };
    check_token(token).and_then(is_long).map_err(|reason| TokenFileError::Content { path: path.into(), reason })?;
    Ok(Some(Secret::new(token)))
}

/// Returns `false` if another process created the file first.
fn create(path: &Path, token: &str) -> Result<bool, TokenFileError> {
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    fs::create_dir_all(directory).map_err(|e| io_error(path, "cannot create its directory", e))?;
    let draft = draft_name(path);
    let written = write_draft(&draft, token).map_err(|e| io_error(path, "cannot be written", e));
    let placed = written.and_then(|()| match fs::hard_link(&draft, path) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        // Some file systems have no hard links. A rename works there, but may replace a concurrent process's file.
        Err(_) => fs::rename(&draft, path).map(|()| true).map_err(|e| io_error(path, "cannot be put in place", e)),
    });
    // After a rename or a failed creation there is nothing to remove, and a leftover draft harms nobody.
    let _ = fs::remove_file(&draft);
    // Sync the directory to make the name durable. Only Unix supports that.
    #[cfg(unix)]
    if let Ok(true) = placed {
        File::open(directory).and_then(|d| d.sync_all()).map_err(|e| io_error(path, "cannot be flushed to disk", e))?;
    }
    placed
}

fn draft_name(path: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{}.{:08x}", std::process::id(), rand::random::<u32>()));
    path.with_file_name(name)
}

fn write_draft(draft: &Path, token: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;
        options.mode(0o600);
    }
    let mut file = options.open(draft)?;
    file.write_all(token.as_bytes())?;
    file.write_all(b"\n")?;
    file.sync_all()
}

fn io_error(path: &Path, what: &'static str, source: io::Error) -> TokenFileError {
    TokenFileError::Io { path: path.into(), what, source }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn text(secret: &Secret) -> String {
        String::from_utf8(secret.expose().to_vec()).unwrap()
    }

    #[test]
    fn a_token_is_made_once_and_then_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data").join("api-token");
        let made = load_or_create_token_file(&path).unwrap();
        assert_eq!(made.len(), 43);
        assert_eq!(text(&load_or_create_token_file(&path).unwrap()), text(&made));
        let names: Vec<_> = fs::read_dir(path.parent().unwrap()).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, ["api-token"], "no draft is left");
    }

    #[test]
    fn processes_that_start_at_once_agree_on_one_token() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api-token");
        let tokens: std::collections::BTreeSet<String> = std::thread::scope(|scope| {
            let all: Vec<_> =
                (0..8).map(|_| scope.spawn(|| text(&load_or_create_token_file(&path).unwrap()))).collect();
            all.into_iter().map(|t| t.join().unwrap()).collect()
        });
        assert_eq!(tokens.len(), 1);
    }

    #[test]
    fn a_final_newline_is_ignored_and_an_invalid_or_short_token_refused() {
        let dir = tempfile::tempdir().unwrap();
        for (content, good) in [
            ("tok-0123456789ab\n", true),
            ("tok-0123456789ab \r\n", true),
            ("tok-0123456789ab", true),
            ("\u{feff}tok-0123456789ab\r\n\r\n", true),
            ("tok-0123456789a\n", false),
            ("", false),
            ("\n", false),
            ("tok 0123456789abc", false),
            ("tok\n0123456789abc\n", false),
        ] {
            let path = dir.path().join("t");
            let _ = fs::remove_file(&path); // the first round has none
            write_draft(&path, "").unwrap();
            fs::write(&path, content).unwrap();
            let read = load_or_create_token_file(&path);
            assert_eq!(read.as_ref().ok().map(text), good.then(|| "tok-0123456789ab".to_owned()), "{content:?}");
        }
        assert!(matches!(
            load_or_create_token_file(dir.path()),
            Err(TokenFileError::NotAFile { .. } | TokenFileError::Io { .. })
        ));
    }

    #[cfg(unix)]
    #[test]
    fn a_file_that_others_may_read_is_refused_with_the_remedy() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api-token");
        load_or_create_token_file(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let error = load_or_create_token_file(&path).unwrap_err().to_string();
        assert!(error.contains("chmod 600") && error.contains("api-token"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn a_file_keeps_working_after_kubernetes_has_given_it_to_its_group() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api-token");
        let token = load_or_create_token_file(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
        assert_eq!(text(&load_or_create_token_file(&path).unwrap()), text(&token));
    }
}
