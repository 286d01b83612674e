//! Reads a configuration file, and the file that its key `include` names.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::problem::Problem;
use super::read::{File, Reading};

pub(super) const KEY: &str = "include";

/// The files of a configuration.
#[derive(Default)]
pub(super) struct Files {
    /// An included file comes first, so that the other one overrides it.
    pub(super) layers: Vec<File>,
    /// The absolute path of the included file.
    pub(super) included: Option<PathBuf>,
    /// The problem with `include`.
    pub(super) problem: Option<Problem>,
}

/// Gets each file's text from `read`. Fails if `path` itself cannot be read.
pub(super) fn follow(path: &Path, read: impl Fn(&Path) -> io::Result<String>) -> io::Result<Files> {
    let own = File { path: path.into(), text: read(path)? };
    let mut files = Files::default();
    if let Some((name, mut problem)) = included_by(&own) {
        // The service's path is often a link to the node's file in the site's directory.
        let path = path.canonicalize()?.with_file_name("").join(name);
        match read(&path) {
            Ok(text) => {
                let shared = File { path: path.clone(), text };
                files.problem = included_by(&shared).map(|(_, problem)| Problem {
                    text: "an included file cannot include another; move that file's keys here".into(),
                    ..problem
                });
                files.layers.push(shared);
            }
            Err(error) => {
                problem.text = cannot_read(&path, error);
                files.problem = Some(problem);
            }
        }
        files.included = Some(path);
    }
    files.layers.push(own);
    Ok(files)
}

/// The problem and the remedy for a configuration file that cannot be read.
pub(super) fn cannot_read(path: &Path, error: io::Error) -> String {
    match error.kind() {
        // The error has its remedy already.
        ErrorKind::PermissionDenied => format!("cannot read `{}`: {error}", path.display()),
        ErrorKind::FileTooLarge => format!("cannot read `{}`: {error}; specify the configuration file", path.display()),
        _ => format!("cannot read `{}`: {error}; specify a readable UTF-8 file", path.display()),
    }
}

/// The value of `include`, and a problem at its place that lacks only the text.
fn included_by(file: &File) -> Option<(PathBuf, Problem)> {
    let reading = Reading::of(std::slice::from_ref(file), |_| None);
    let problem = Problem { place: reading.place(KEY), key: KEY.into(), text: String::new() };
    Some((reading.config.include?, problem))
}
