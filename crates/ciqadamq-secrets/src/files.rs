//! Reads each secret from its own file, as Docker and Kubernetes mount them.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::Secret;
use ciqadamq_os::permissions::explain_read;
use zeroize::Zeroizing;

use crate::error::ReadError;
use crate::id::SecretId;
use crate::source::{Found, Pace, Source};
use crate::value::{BadValue, VALUE_BYTES_MAX};

/// The polling interval. It is short because reading a small file is cheap.
const POLL: Duration = Duration::from_secs(2);
/// The shortest interval between reads that unknown tokens cause.
const AT_LEAST: Duration = Duration::from_millis(500);
/// The timeout of a read, in case the file system hangs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A directory with the files `api-token`, `pepper` and `repl-token`, and `api-token-NAME` for each named token.
///
/// Each read opens the file by name again, because Kubernetes replaces the whole directory behind a symbolic link.
pub struct Files {
    dir: PathBuf,
}

impl Files {
    /// Reads from `dir`; nothing is opened yet.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }
}

#[async_trait]
impl Source for Files {
    async fn read(&self, id: &SecretId) -> Result<Found, ReadError> {
        let (dir, id) = (self.dir.clone(), id.clone());
        let reading = tokio::task::spawn_blocking(move || read(&dir, &id));
        match tokio::time::timeout(TIMEOUT, reading).await {
            Ok(Ok(found)) => found,
            Ok(Err(_)) => Err(ReadError::File("the read was interrupted".into())),
            Err(_) => Err(ReadError::Timeout(TIMEOUT)),
        }
    }

    fn describe(&self, id: &SecretId) -> String {
        format!("file {}", self.dir.join(id.short()).display())
    }

    fn kind(&self) -> &'static str {
        "file"
    }

    fn pace(&self) -> Pace {
        Pace { at_least: AT_LEAST, poll: POLL }
    }
}

fn read(dir: &Path, id: &SecretId) -> Result<Found, ReadError> {
    match read_bounded(&dir.join(id.short())) {
        Ok(raw) => Ok(Found::Value { secret: id.check(raw.expose())?, version: None }),
        // A missing directory does not prove that the secret is absent, so that is an error.
        Err(FileError::Io(error)) if error.kind() == ErrorKind::NotFound && dir.is_dir() => Ok(Found::Absent),
        Err(FileError::Io(error)) => Err(ReadError::File(error.to_string())),
        Err(FileError::NotAFile) => Err(ReadError::File("it is not a regular file".into())),
        Err(FileError::TooLong) => Err(BadValue::TooLong.into()),
    }
}

pub(crate) enum FileError {
    Io(std::io::Error),
    NotAFile,
    TooLong,
}

impl From<FileError> for String {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Io(error) => error.to_string(),
            FileError::NotAFile => "it is not a regular file".into(),
            FileError::TooLong => format!("it is longer than {VALUE_BYTES_MAX} bytes"),
        }
    }
}

/// The whole of a small regular file. A pipe or a device would block or never end.
pub(crate) fn read_bounded(path: &Path) -> Result<Secret, FileError> {
    let unreadable = |error| FileError::Io(explain_read(path, error));
    if !std::fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(FileError::NotAFile);
    }
    // Leaves room for UTF-16 and blank lines.
    let room = 3 * VALUE_BYTES_MAX;
    let mut raw = Zeroizing::new(Vec::with_capacity(room + 1));
    File::open(path).and_then(|file| file.take(room as u64 + 1).read_to_end(&mut raw)).map_err(unreadable)?;
    if raw.len() > room { Err(FileError::TooLong) } else { Ok(Secret::new(raw.as_slice())) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use ciqadamq_core::SecretName::{ApiToken, Pepper};

    #[tokio::test]
    async fn a_file_is_reread_each_time_without_its_line_ending() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path());
        assert!(matches!(files.read(&ApiToken.into()).await, Ok(Found::Absent)));
        for value in ["first-0123456789", "second-0123456789"] {
            fs::write(dir.path().join("api-token"), format!("{value}\n")).unwrap();
            let Ok(Found::Value { secret, .. }) = files.read(&ApiToken.into()).await else { panic!() };
            assert_eq!(secret.expose(), value.as_bytes());
        }
    }

    #[tokio::test]
    async fn an_invalid_file_is_refused_without_quoting_it() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path());
        let path = dir.path().join("pepper");
        for content in ["", "\n", "hunter2", &"x".repeat(10 << 20)] {
            fs::write(&path, content).unwrap();
            let error = files.read(&Pepper.into()).await.unwrap_err();
            assert_eq!(error.kind(), "nonsense");
            assert!(!format!("{error} {error:?}").contains("hunter2"));
        }
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert_eq!(files.read(&Pepper.into()).await.unwrap_err().kind(), "file");
    }

    #[tokio::test]
    async fn a_missing_directory_is_an_error_and_not_an_absent_secret() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Files::new(dir.path().join("gone")).read(&ApiToken.into()).await.unwrap_err().kind(), "file");
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn a_pipe_is_refused_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let status = std::process::Command::new("mkfifo").arg(dir.path().join("api-token")).status().unwrap();
        assert!(status.success());
        assert_eq!(Files::new(dir.path()).read(&ApiToken.into()).await.unwrap_err().kind(), "file");
    }
}
