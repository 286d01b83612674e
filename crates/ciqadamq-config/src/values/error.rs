//! Why one value was refused. Each text continues a line that begins with the key, and says what the key accepts.

use std::net::AddrParseError;

use ciqadamq_core::QueueError;
use ciqadamq_secrets::SetupError;
use ciqadamq_secrets::headers::BadHeaders;
use thiserror::Error;
use tracing_subscriber::filter::ParseError;

const GENERATE: &str = "openssl rand -hex 32";
const LOG_LEVELS: &str = "error, warn, info, debug, trace, off";

/// Why a [`Kind`](super::kinds::Kind) refused a value. `expected` describes the values that it accepts.
///
/// Only the keys that are no secrets use a variant that quotes the value.
#[derive(Debug, Error)]
pub(crate) enum ValueError {
    #[error("is not UTF-8; set it again")]
    NotUtf8,
    #[error("expects {expected}, found {found}")]
    WrongType { expected: String, found: &'static str },
    #[error("expects {expected}, found an empty string")]
    Empty { expected: &'static str },
    /// `found` is an excerpt, with quotes if it is a text.
    #[error("expects {expected}, found {found}")]
    Invalid { expected: String, found: String },
    #[error("expects {expected}")]
    Malformed { expected: String },
    #[error("expects {expected}, found `{found}`{fault}")]
    Duration {
        expected: String,
        found: String,
        #[source]
        fault: DurationFault,
    },
    #[error("expects a path without control characters")]
    ControlCharacterInPath,
    /// The problem of one entry of a table.
    #[error("`{name}`: {error}")]
    Entry { name: String, error: Box<ValueError> },

    #[error("is a well-known placeholder; generate a random value ({GENERATE})")]
    Placeholder,
    #[error("has {bytes} characters, needs at least {min}; choose a random one ({GENERATE})")]
    SecretTooShort { bytes: usize, min: usize },
    #[error("is longer than {max} bytes; generate a shorter value ({GENERATE})")]
    SecretTooLong { max: usize },
    #[error("has a space or a character that is not printable ASCII; choose another ({GENERATE})")]
    SecretNotPrintable,
    #[error("has a control character or surrounding whitespace; remove it")]
    SecretWithWhitespace,

    #[error(transparent)]
    Url(#[from] SetupError),
    #[error(transparent)]
    Headers(#[from] BadHeaders),
    #[error("{problem}")]
    VaultPath { problem: &'static str },
    #[error(r#"expects addresses and networks, such as ["10.0.0.7", "10.1.0.0/24"], has `{entry}`"#)]
    Network { entry: String, source: AddrParseError },
    #[error("has {count} entries, but the limit is {max}; use larger networks")]
    TooManyNetworks { count: usize, max: usize },
    #[error("lists node {node} twice; remove one entry")]
    DuplicateNode { node: u16 },

    #[error(r#"has no path; add a directory, as in "sled://data/users""#)]
    NoDatabasePath,
    #[error(
        "this version cannot read redb; export the users from the running ciqadamq 1.0 (GET /internal/users-full), \
         set \"sled://data/users\" here, start, and run `ciqadamq users import FILE`"
    )]
    Redb,

    #[error("expects {expected}: `{word}` is not a level ({LOG_LEVELS}); for one module, write NAME=LEVEL")]
    UnknownLogLevel { expected: &'static str, word: String },
    #[error("expects {expected}: {source}")]
    LogFilter { expected: &'static str, source: ParseError },

    #[error("is not a valid user name: {0}")]
    Username(ciqadamq_core::InvalidName),
    #[error(
        r#"`{claim}` expects a string, an integer, a boolean or a list of those; write a nested claim as "/outer/inner""#
    )]
    RequiredClaim { claim: String },
    #[error("is empty; name a vhost")]
    EmptyVhost,
    #[error(transparent)]
    ExchangeName(#[from] QueueError),
    /// [`ciqadamq_core::Pattern`] reports its errors as text.
    #[error("{reason}")]
    Regex { reason: String },
}

/// What is wrong with a duration. The text follows the quoted value.
#[derive(Debug, Error)]
pub(crate) enum DurationFault {
    /// The examples in the message say more than the parser's error.
    #[error("")]
    Syntax(#[source] humantime::DurationError),
    #[error("; `M` could mean minutes or months, so write `m` or `d`")]
    AmbiguousUnit,
    #[error(", which is not a whole number of {unit}")]
    Fraction { unit: &'static str },
    #[error(", which is out of range")]
    OutOfRange,
}
