//! Lists of users as CSV, JSON or JSON Lines, and the password files of Mosquitto and EMQX.

mod emqx;
mod error;
mod foreign;
mod heading;
mod json;
mod mosquitto;
mod scheme;
mod spacing;
mod table;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use ciqadamq_core::{PASSWORD_BYTES_MAX, PasswordHash, UserId, Username, decode_text};
use serde::{Deserialize, Serialize};

pub use self::error::{EmqxError, FileError, MosquittoError, RowError};
pub use self::foreign::{Origin, Source};
use self::heading::{Heading, column};
pub use self::scheme::{SaltPosition, Scheme};
pub use self::table::{csv_head, csv_rows};

const COLUMNS: [&str; 7] = ["username", "userid", "password", "password_hash", "superuser", "admin", "disabled"];
const HASH_PREFIXES: [&str; 3] = ["$argon2", PasswordHash::RABBITMQ_PREFIX, PasswordHash::IMPORTED_PREFIX];

/// How to read a file.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Columns and JSON fields to leave out.
    pub ignored_columns: Vec<String>,
    /// The hash scheme, for a file of another broker that does not name it.
    pub scheme: Option<Scheme>,
    /// Where that scheme puts the salt.
    pub salt_position: Option<SaltPosition>,
    /// The iterations of PBKDF2.
    pub iterations: Option<u32>,
    /// Whether EMQX's superusers become superusers.
    pub superusers: bool,
}

/// What a file holds.
pub struct UserFile {
    /// Each user with its place, such as `row 3`.
    pub rows: Vec<(String, Row)>,
    /// `None` for a file in our own columns.
    pub origin: Option<Origin>,
    /// The columns or JSON fields that the import has no use for, and that the options do not name.
    pub unused_columns: Vec<String>,
}

/// One user of a file. `None` keeps the value of an existing user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The login name.
    pub username: Username,
    pub(crate) userid: Option<UserId>,
    pub(crate) credential: Option<Credential>,
    pub(crate) superuser: Option<bool>,
    pub(crate) admin: Option<bool>,
    pub(crate) disabled: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Credential {
    Password(String),
    Hash(PasswordHash),
}

/// The values of one user, by column.
type Cells = BTreeMap<&'static str, String>;
/// The users of a file, before they are checked against each other.
#[derive(Default)]
struct Parsed {
    /// The place of each user in the file, and its values or its problem.
    rows: Vec<(String, Result<Row, RowError>)>,
    origin: Option<Origin>,
    unused_columns: BTreeSet<String>,
}

/// Reads a file in any of the formats.
///
/// # Errors
/// The problem of the file as a whole, or else a [`FileError::Row`] for each invalid user.
pub fn parse(bytes: &[u8], options: &Options) -> Result<UserFile, Vec<FileError>> {
    let mut parsed = decode(bytes).and_then(|text| parse_text(&text, options)).map_err(|error| vec![error])?;
    refuse_duplicates(&mut parsed.rows);
    let mut errors = Vec::new();
    let valid = |(place, row)| match row {
        Ok(row) => Some((place, row)),
        Err(source) => {
            errors.push(FileError::Row { place, source });
            None
        }
    };
    let mut rows: Vec<_> = parsed.rows.into_iter().filter_map(valid).collect();
    if !errors.is_empty() {
        return Err(errors);
    }
    if let Some(origin) = &mut parsed.origin {
        rows.iter_mut().for_each(|(_, row)| origin.review(row, options));
    }
    let unused_columns = error::excerpts(parsed.unused_columns.iter().map(String::as_str));
    Ok(UserFile { rows, origin: parsed.origin, unused_columns })
}

/// Turns each user whose name has come before into an error.
fn refuse_duplicates(rows: &mut [(String, Result<Row, RowError>)]) {
    let mut positions = HashMap::with_capacity(rows.len());
    for position in 0..rows.len() {
        let Ok(row) = &rows[position].1 else { continue };
        if let Some(earlier) = positions.insert(row.username.clone(), position) {
            rows[position].1 = Err(RowError::DuplicateUsername { other_place: rows[earlier].0.clone() });
        }
    }
}

fn parse_text(text: &str, options: &Options) -> Result<Parsed, FileError> {
    if text.trim().is_empty() {
        return Err(FileError::Empty);
    }
    let parsed = if let Some(json) = json::read(text, options) {
        json?
    } else if let Some(table) = table::read(text, options) {
        table?
    } else {
        mosquitto::read_password_file(text, options).ok_or_else(|| table::unrecognised(text))?
    };
    if parsed.origin.is_none() && (options.scheme.is_some() || options.salt_position.is_some()) {
        return Err(FileError::NeedlessScheme);
    }
    Ok(parsed)
}

impl Row {
    /// Whether importing it needs a password to be hashed.
    pub fn has_password(&self) -> bool {
        matches!(self.credential, Some(Credential::Password(_)))
    }

    /// The userid to give the user.
    pub fn userid(&self) -> Option<&UserId> {
        self.userid.as_ref()
    }

    /// Makes the import keep the userid of an existing user.
    pub fn keep_userid(&mut self) {
        self.userid = None;
    }

    /// Reads the cells of a file in our own columns, or in EMQX's.
    fn read(cells: Cells, is_emqx: bool, options: &Options) -> Result<Self, RowError> {
        if is_emqx { emqx::row(&cells, options) } else { Self::new(cells) }
    }

    fn new(cells: Cells) -> Result<Self, RowError> {
        let get = |name: &str| cell(&cells, name);
        let flag = |name| flag(&cells, name);
        let credential = match (get("password"), get("password_hash")) {
            (Some(_), Some(_)) => return Err(RowError::PasswordAndHash),
            (Some(text), _) if text.len() > PASSWORD_BYTES_MAX => return Err(RowError::PasswordTooLong),
            (Some(text), _)
                if HASH_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) || scheme::hash_kind(text).is_some() =>
            {
                return Err(RowError::HashInPasswordColumn);
            }
            (Some(text), None) => Some(Credential::Password(text.into())),
            (None, hash) => hash.map(|hash| Credential::Hash(PasswordHash(hash.into()))),
        };
        let username = get("username").ok_or(RowError::Missing { column: "username" })?;
        let userid = get("userid").map(UserId::new).transpose();
        Ok(Self {
            username: Username::new(username).map_err(|source| RowError::InvalidName { column: "username", source })?,
            userid: userid.map_err(|source| RowError::InvalidName { column: "userid", source })?,
            credential,
            superuser: flag("superuser")?,
            admin: flag("admin")?,
            disabled: flag("disabled")?,
        })
    }
}

/// `None` if the cell is missing or empty.
fn cell<'a>(cells: &'a Cells, name: &str) -> Option<&'a str> {
    cells.get(name).map(String::as_str).filter(|text| !text.is_empty())
}

fn flag(cells: &Cells, column: &'static str) -> Result<Option<bool>, RowError> {
    match cell(cells, column).map(str::to_lowercase).as_deref() {
        None => Ok(None),
        Some("true" | "t" | "yes" | "y" | "1") => Ok(Some(true)),
        Some("false" | "f" | "no" | "n" | "0") => Ok(Some(false)),
        Some(_) => Err(RowError::InvalidFlag { column }),
    }
}

/// Accepts UTF-8, and UTF-16 with a byte order mark. A guess at another encoding could change passwords.
fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, FileError> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(FileError::Workbook);
    }
    if bytes.starts_with(b"\x1f\x8b") {
        return Err(FileError::Compressed);
    }
    let decoded = decode_text(bytes);
    let has_errors = decoded.is_err();
    let (Ok(mut text) | Err(mut text)) = decoded;
    for line_break in ["\r\n", "\r"] {
        if text.contains(line_break) {
            text = text.replace(line_break, "\n").into();
        }
    }
    match text.lines().position(|line| line.contains('\0') || has_errors && line.contains('\u{fffd}')) {
        Some(index) => Err(FileError::NotUtf8 { line: index + 1 }),
        None => Ok(text),
    }
}
