//! Lists of users as CSV, JSON or JSON Lines, and the password files of Mosquitto and EMQX.
//!
//! Errors quote headings and no other cell, because a misplaced one may be a password.

mod emqx;
mod foreign;
mod json;
mod mosquitto;
mod scheme;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use ciqadamq_core::{PASSWORD_BYTES_MAX, PasswordHash, UserId, Username, excerpt};
use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};

pub use self::foreign::{Origin, Source};
pub use self::scheme::{SaltPosition, Scheme};
pub use self::table::write_csv;

const COLUMNS: [&str; 7] = ["username", "userid", "password", "password_hash", "superuser", "admin", "disabled"];
const HASH_PREFIXES: [&str; 3] = ["$argon2", PasswordHash::RABBITMQ_PREFIX, PasswordHash::IMPORTED_PREFIX];

/// How to read a file.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct UserFile {
    /// Each user with its place, such as `row 3`.
    pub rows: Vec<(String, Row)>,
    /// `None` for a file in our own columns.
    pub origin: Option<Origin>,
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
    rows: Vec<(String, Result<Row, String>)>,
    origin: Option<Origin>,
}

/// Reads a file in any of the formats. Returns each user with its place, such as `row 3`, or else all problems.
pub fn read(bytes: &[u8], ignored_columns: &[String]) -> Result<Vec<(String, Row)>, Vec<String>> {
    read_with(bytes, &Options { ignored_columns: ignored_columns.to_vec(), ..Options::default() }).map(|file| file.rows)
}

/// Like [`read`], with the options that the files of other brokers need.
pub fn read_with(bytes: &[u8], options: &Options) -> Result<UserFile, Vec<String>> {
    let mut parsed = decode(bytes).and_then(|text| parse(&text, options)).map_err(|problem| vec![problem])?;
    let mut rows = Vec::new();
    let mut problems = Vec::new();
    let mut places = HashMap::new();
    for (place, row) in parsed.rows {
        match row {
            Err(problem) => problems.push(format!("{place}: {problem}")),
            Ok(row) => match places.insert(row.username.clone(), place.clone()) {
                Some(other) => problems.push(format!("{place}: has the same `username` as {other}")),
                None => rows.push((place, row)),
            },
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    if let Some(origin) = &mut parsed.origin {
        rows.iter_mut().for_each(|(_, row)| origin.review(row, options));
    }
    Ok(UserFile { rows, origin: parsed.origin })
}

fn parse(text: &str, options: &Options) -> Result<Parsed, String> {
    if text.trim().is_empty() {
        return Err("the file is empty".into());
    }
    let parsed = if text.trim_start().starts_with(['{', '[']) {
        json::read(text, options)?
    } else if let Some(table) = table::read(text, options) {
        table?
    } else {
        mosquitto::read_password_file(text, options).ok_or_else(|| table::unrecognised(text))?
    };
    if parsed.origin.is_none() && (options.scheme.is_some() || options.salt_position.is_some()) {
        return Err(
            "--hash and --salt-position are for files of Mosquitto and EMQX; for EMQX, name the first column `user_id`"
                .into(),
        );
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
    fn read(cells: Cells, is_emqx: bool, options: &Options) -> Result<Self, String> {
        if is_emqx { emqx::row(&cells, options) } else { Self::new(cells) }
    }

    fn new(cells: Cells) -> Result<Self, String> {
        let get = |name: &str| cell(&cells, name);
        let flag = |name: &str| flag(&cells, name);
        let credential = match (get("password"), get("password_hash")) {
            (Some(_), Some(_)) => return Err("has both `password` and `password_hash`; keep one".into()),
            (Some(text), _) if text.len() > PASSWORD_BYTES_MAX => {
                return Err(format!("`password` is longer than {PASSWORD_BYTES_MAX} bytes"));
            }
            (Some(text), _)
                if HASH_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) || scheme::hash_kind(text).is_some() =>
            {
                return Err("`password` holds a hash; name the column `password_hash`".into());
            }
            (Some(text), None) => Some(Credential::Password(text.into())),
            (None, hash) => hash.map(|hash| Credential::Hash(PasswordHash(hash.into()))),
        };
        Ok(Self {
            username: Username::new(get("username").ok_or("`username` is missing")?)
                .map_err(|error| format!("`username`: {error}"))?,
            userid: get("userid").map(UserId::new).transpose().map_err(|error| format!("`userid`: {error}"))?,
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

fn flag(cells: &Cells, name: &str) -> Result<Option<bool>, String> {
    match cell(cells, name).map(str::to_lowercase).as_deref() {
        None => Ok(None),
        Some("true" | "t" | "yes" | "y" | "1") => Ok(Some(true)),
        Some("false" | "f" | "no" | "n" | "0") => Ok(Some(false)),
        Some(_) => Err(format!("`{name}` must be true or false, yes or no, or 1 or 0")),
    }
}

/// Accepts UTF-8, and UTF-16 with a byte order mark. A guess at another encoding could change passwords.
fn decode(bytes: &[u8]) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("this is a workbook or an archive; save the sheet as \"CSV UTF-8\"".into());
    }
    if bytes.starts_with(b"\x1f\x8b") {
        return Err(
            "this is a compressed file; unpack it. For a backup of EMQX 5, see docs/migrate-mosquitto-emqx.md".into()
        );
    }
    let (text, _, has_errors) = UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match text.lines().position(|line| line.contains('\0') || has_errors && line.contains('\u{fffd}')) {
        Some(index) => Err(format!("line {}: the text is not UTF-8; save the file as UTF-8", index + 1)),
        None => Ok(text),
    }
}

/// The column that a heading means, regardless of case, spaces and punctuation. `None` if it is ignored.
///
/// An unknown heading is an error, because a misspelt `disabled` would otherwise let users in.
fn column(heading: &str, ignored: &[String]) -> Result<Option<&'static str>, String> {
    fn letters(text: &str) -> impl Iterator<Item = char> {
        text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
    }
    let is_meant = |name: &str| letters(name).eq(letters(heading));
    if ignored.iter().any(|name| is_meant(name)) {
        return Ok(None);
    }
    COLUMNS.into_iter().chain(emqx::COLUMNS).find(|name| is_meant(name)).map(Some).ok_or_else(|| {
        format!("unknown column `{}`; use --ignore-column, or one of {}", excerpt(heading), COLUMNS.join(", "))
    })
}

/// Lists headings for an error message.
fn quoted<'a>(headings: impl Iterator<Item = &'a str>) -> String {
    const SHOWN_MAX: usize = 20;
    let shown = headings.take(SHOWN_MAX).map(|heading| format!("`{}`", excerpt(heading.trim()).escape_debug()));
    shown.collect::<Vec<_>>().join(", ")
}
