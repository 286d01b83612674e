//! What is wrong with a configuration, and where.

use std::fmt;
use std::path::PathBuf;

/// Where a value was given.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A file. Lines and columns count from 1.
    File {
        /// The path, as the operator gave it.
        path: PathBuf,
        /// The line.
        line: usize,
        /// The column, in characters.
        column: usize,
    },
    /// An environment variable.
    Env(&'static str),
    /// A command-line option.
    CommandLine,
    /// The preset with this name.
    Preset(&'static str),
    /// The formula, from `limits.memory_bytes` and `limits.disk_bytes`.
    Size,
    /// The built-in default.
    Default,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line, column } => write!(f, "{}:{line}:{column}", path.display()),
            Self::Env(_) => f.write_str("environment"),
            Self::CommandLine => f.write_str("command line"),
            Self::Preset(name) => write!(f, "preset {name}"),
            Self::Size => f.write_str("node's size"),
            Self::Default => f.write_str("default"),
        }
    }
}

/// One thing that keeps the broker from starting.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Where the value was given.
    pub place: Place,
    /// The key, such as `mqtt.tcp_addr`. Empty if the problem concerns the whole file.
    pub key: String,
    /// The problem and its remedy.
    pub text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.place)?;
        match &self.place {
            // The message names the variable instead of its key, because the operator has set the variable.
            Place::Env(name) => write!(f, "{name}: ")?,
            _ if self.key.is_empty() => {}
            _ => write!(f, "{}: ", self.key)?,
        }
        f.write_str(&self.text)
    }
}

/// All problems of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let n = self.0.len();
        write!(f, "the configuration has {n} problem{}:", if n == 1 { "" } else { "s" })?;
        self.0.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for Problems {}
