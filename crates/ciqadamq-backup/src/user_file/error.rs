//! Why a user file was refused.
//!
//! An error may quote headings, but no other cell, because a misplaced cell may be a password. For the same reason, the
//! errors of the base64 and hex decoders are dropped: they quote their input.

use std::str::Utf8Error;

use ciqadamq_core::{InvalidName, PASSWORD_BYTES_MAX, excerpt};
use thiserror::Error;

use super::COLUMNS;

/// The most headings that an error lists.
const HEADINGS_MAX: usize = 20;

/// One problem of a file. Rows and lines count from 1.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FileError {
    #[error("the file is empty")]
    Empty,
    #[error("this is a workbook or an archive; save the sheet as \"CSV UTF-8\"")]
    Workbook,
    #[error("this is a compressed file; unpack it. For a backup of EMQX 5, see docs/migrate-mosquitto-emqx.md")]
    Compressed,
    #[error("line {line}: the text is not UTF-8; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error("invalid JSON: {0}")]
    Json(#[source] serde_json::Error),
    #[error("these are RabbitMQ definitions; run `ciqadamq import rabbitmq`")]
    RabbitMqDefinitions,
    #[error("the file has several JSON documents; import each separately")]
    SeveralDocuments,
    #[error(
        "--hash and --salt-position are for files of Mosquitto and EMQX; for EMQX, name the first column `user_id`"
    )]
    NeedlessScheme,
    #[error("no header row found: the first row holds values, not headings. {FORMATS}")]
    NoHeader,
    #[error("no header row found: row {row} has the headings {}. {FORMATS}", quoted(.headings))]
    UnknownHeader { row: u64, headings: Vec<String> },
    #[error("row {row}: {}. The headings are {}", unknown_column(.heading), quoted(.headings))]
    UnknownColumn { row: u64, heading: String, headings: Vec<String> },
    #[error("row {row}: has the column `{column}` twice")]
    DuplicateColumn { row: u64, column: &'static str },
    #[error("row {row}: looks like a user above the header in row {header_row}; move or delete it")]
    UserAboveHeader { row: u64, header_row: u64 },
    /// One user is invalid. `place` is its position in the file, such as `row 3` or `client 2`.
    #[error("{place}: {source}")]
    Row { place: String, source: RowError },
}

const FORMATS: &str = "Start with one such as `username,userid,password` or EMQX's \
    `user_id,password_hash,salt,is_superuser`, separated by commas, semicolons or tabs. JSON must start with `[` or `{`. \
    A Mosquitto password file has lines of `name:hash`";

/// Why one user of a file is invalid. The text continues a line that begins with the user's place.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RowError {
    // All formats.
    #[error("has the same `username` as {other_place}")]
    DuplicateUsername { other_place: String },
    #[error("`{column}` is missing")]
    Missing { column: &'static str },
    #[error("`{column}`: {source}")]
    InvalidName { column: &'static str, source: InvalidName },
    #[error("`{column}` must be true or false, yes or no, or 1 or 0")]
    InvalidFlag { column: &'static str },
    #[error("has both `password` and `password_hash`; keep one")]
    PasswordAndHash,
    #[error("`password` is longer than {PASSWORD_BYTES_MAX} bytes")]
    PasswordTooLong,
    #[error("`password` holds a hash; name the column `password_hash`")]
    HashInPasswordColumn,

    // CSV.
    #[error("is a second, different header; import each table separately")]
    SecondHeader,
    #[error("ends before the column `{column}`")]
    TooFewCells { column: &'static str },
    #[error("cell {cell} has no heading; put quotes around a value that contains the separator")]
    CellWithoutHeading { cell: usize },
    #[error("a spreadsheet has replaced `{column}` with a rounded number or an error; format the column as text")]
    ChangedBySpreadsheet { column: &'static str },
    #[error("`password` has a line break or surrounding spaces; remove them, or use JSON if they are intended")]
    PasswordWithWhitespace,

    // JSON.
    #[error("is not a JSON object")]
    NotAnObject,
    #[error("{}. The fields are {}", unknown_column(.field), quoted(.fields))]
    UnknownField { field: String, fields: Vec<String> },
    #[error("`{field}` has the wrong type; write it as a string")]
    WrongType { field: &'static str },
    #[error("has `{field}` twice")]
    DuplicateField { field: &'static str },

    // The files of other brokers.
    #[error("the user name: {0}")]
    InvalidForeignName(#[source] InvalidName),
    #[error("the derived userid: {0}")]
    InvalidDerivedUserId(#[source] InvalidName),
    #[error("the password must have 1 to {PASSWORD_BYTES_MAX} bytes")]
    PlainPasswordLength,
    #[error("the password is not UTF-8")]
    PlainPasswordNotUtf8(#[source] Utf8Error),
    #[error("the password is {kind}; imported as plain text, the hash would become the password")]
    HashAsPlainPassword { kind: &'static str },
    #[error(transparent)]
    Mosquitto(#[from] MosquittoError),
    #[error(transparent)]
    Emqx(#[from] EmqxError),
}

/// Why a user of Mosquitto or NanoMQ is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MosquittoError {
    #[error("is not of the form `name:hash`")]
    MalformedLine,
    #[error(r#"begins with a quote, but is not of the form `"name": "password"`"#)]
    MalformedQuotedLine,
    #[error(
        "has quotes that may or may not belong to its values; \
         write `\"name\": \"password\"`, with `\\\"` for a quote in the password"
    )]
    AmbiguousQuotes,
    #[error("has no password; remove the line")]
    NoPassword,
    #[error("has no hash of Mosquitto; if the file has plain passwords, add --hash plain")]
    NoHash,
    #[error("has {kind}, which cannot be imported; give this user a new password")]
    UnsupportedHash { kind: &'static str },
    #[error("the hash is damaged, or was not written by Mosquitto")]
    DamagedHash,
    #[error("`{field}` is missing or is not a string")]
    NotAString { field: &'static str },
    #[error("`iterations` is missing or is not a whole number")]
    InvalidIterations,
    #[error("`disabled` must be true or false")]
    InvalidDisabled,
}

/// Why a user of EMQX is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum EmqxError {
    #[error("has `{column}` beside EMQX's columns; import it with a second file")]
    MixedColumns { column: &'static str },
    #[error(
        "has a `namespace`, and users of all namespaces would share one set of topics here; \
         import one namespace at a time, with --ignore-column namespace"
    )]
    Namespace,
    #[error("has both `username` and `user_id`; keep the login name only")]
    TwoNames,
    #[error("has no `password_hash` or `password`")]
    NoPassword,
    #[error("`password` seems to hold a hash; name the column `password_hash`")]
    HashInPasswordColumn,
    #[error("`password` is not base64")]
    NotBase64,
    #[error("`password` is too short")]
    TooShort,
    #[error(
        "the file does not say how passwords are hashed; give EMQX's `password_hash_algorithm` with --hash, such as \
         --hash sha256 --salt-position suffix"
    )]
    NeedsScheme,
    #[error("the file does not say where the salt goes; give EMQX's `salt_position` with --salt-position")]
    NeedsSaltPosition,
    #[error("PBKDF2 needs EMQX's `iterations`; give --iterations")]
    NeedsIterations,
    #[error("`password_hash` is not hexadecimal; check --hash")]
    NotHexadecimal,
    #[error("`password_hash` is not a bcrypt hash; check --hash")]
    NotBcrypt,
    #[error("`password_hash` does not have the salt there; check --salt-position")]
    WrongSaltPosition,
}

/// The first headings of a file, each short enough for a message.
pub(super) fn excerpts<'a>(headings: impl Iterator<Item = &'a str>) -> Vec<String> {
    headings.take(HEADINGS_MAX).map(|heading| excerpt(heading.trim()).to_owned()).collect()
}

fn quoted(headings: &[String]) -> String {
    headings.iter().map(|heading| format!("`{}`", heading.escape_debug())).collect::<Vec<_>>().join(", ")
}

fn unknown_column(heading: &str) -> String {
    let columns = COLUMNS.join(", ");
    format!(
        "unknown column `{heading}`, which may decide a login or its rights; use --ignore-column, or one of {columns}"
    )
}
