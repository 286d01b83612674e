//! The user files of EMQX 5, the user table of its SQL backends, and the data export of EMQX 4.
//!
//! None of them says how its hashes were made, except for bcrypt.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_api::json::Json;

use super::{
    Cells, Credential, EmqxError, Heading, Options, Origin, Parsed, Row, RowError, SaltPosition, Scheme, Source, cell,
    flag, foreign, scheme,
};

/// The columns that our own files do not have.
pub(super) const COLUMNS: [&str; 3] = ["salt", "is_superuser", "namespace"];
/// EMQX 4 stores this much salt in front of the hexadecimal digest.
const VERSION_4_SALT_BYTES: usize = 4;

/// Whether these headings are EMQX's. Its `user_id` is the login name.
pub(super) fn has_its_columns<'a>(headings: impl Iterator<Item = &'a str> + Clone, ignored: &[String]) -> bool {
    let has = |name| headings.clone().any(|heading| Heading::of(heading, ignored) == Heading::Column(name));
    let has_user_id = headings.clone().any(|heading| heading.trim().eq_ignore_ascii_case("user_id"));
    COLUMNS.into_iter().any(has) || has_user_id && !has("username")
}

pub(super) fn row(cells: &Cells, options: &Options) -> Result<Row, RowError> {
    if let Some(column) = ["superuser", "admin"].into_iter().find(|name| cells.contains_key(name)) {
        return Err(EmqxError::MixedColumns { column }.into());
    }
    if cell(cells, "namespace").is_some() {
        return Err(EmqxError::Namespace.into());
    }
    let name = match (cell(cells, "username"), cell(cells, "userid")) {
        (Some(name), None) | (None, Some(name)) => name,
        (Some(_), Some(_)) => return Err(EmqxError::TwoNames.into()),
        (None, None) => return Err(RowError::Missing { column: "user_id" }),
    };
    let credential = match (cell(cells, "password"), cell(cells, "password_hash")) {
        (Some(_), Some(_)) => return Err(RowError::PasswordAndHash),
        (Some(text), None) if holds_hash(text, cells, options) => {
            return Err(EmqxError::HashInPasswordColumn.into());
        }
        (Some(password), None) => scheme::plain(password.as_bytes())?,
        (None, Some(hash)) => hashed(hash.as_bytes(), cell(cells, "salt").unwrap_or_default().as_bytes(), options)?,
        (None, None) => return Err(EmqxError::NoPassword.into()),
    };
    Ok(Row {
        superuser: flag(cells, "is_superuser")?,
        disabled: flag(cells, "disabled")?,
        ..foreign::row(name, credential)?
    })
}

/// Reads the file of `emqx_ctl data export` in EMQX 4. `None` if the document is something else.
pub(super) fn read_export(document: Json<'_>, options: &Options) -> Option<Parsed> {
    let lists = ["auth_mnesia", "auth_username", "auth_clientid"].map(|key| (key, document.get(key).items()));
    lists.iter().find(|(_, users)| users.is_some())?;
    let mut origin = Origin::new(Source::Emqx);
    let mut rows = Vec::new();
    for (key, users) in lists {
        for (index, user) in users.into_iter().flatten().enumerate() {
            let place = format!("{key}[{index}]");
            if key == "auth_clientid" || user.get("type").is("clientid") {
                origin.left_out.push(format!("{place}: the whole entry, which logs in by client id"));
            } else {
                rows.push((place, exported_user(user, options)));
            }
        }
    }
    Some(Parsed { rows, origin: Some(origin), ..Parsed::default() })
}

/// Whether a `password` cell seems to hold a hash. Imported as a password, the hash itself would become the password.
fn holds_hash(text: &str, cells: &Cells, options: &Options) -> bool {
    match options.scheme {
        Some(scheme) => scheme != Scheme::Plain,
        None => cell(cells, "salt").is_some() || scheme::self_describing(text).is_some(),
    }
}

fn exported_user(user: Json<'_>, options: &Options) -> Result<Row, RowError> {
    let name = user.get("login").as_str().or(user.get("username").as_str());
    let name = &*name.ok_or(RowError::Missing { column: "login" })?;
    let text = &*user.get("password").as_str().ok_or(RowError::Missing { column: "password" })?;
    // Up to 4.2, `auth_mnesia` has this flag, and neither salt nor base64.
    let is_bare = user.find("is_superuser").is_some();
    let secret = if is_bare { text.into() } else { BASE64_STANDARD.decode(text).map_err(|_| EmqxError::NotBase64)? };
    // An upgrade from 4.2 leaves digests without a salt. Their lengths are multiples of 8.
    let is_unsalted = is_bare || options.scheme != Some(Scheme::Plain) && secret.len().is_multiple_of(8);
    let salt_bytes = if is_unsalted { 0 } else { VERSION_4_SALT_BYTES };
    let (salt, hash) = secret.split_at_checked(salt_bytes).ok_or(EmqxError::TooShort)?;
    let options = Options { salt_position: Some(SaltPosition::Prefix), ..options.clone() };
    Ok(Row { superuser: user.get("is_superuser").as_bool(), ..foreign::row(name, hashed(hash, salt, &options)?)? })
}

fn hashed(hash: &[u8], salt: &[u8], options: &Options) -> Result<Credential, RowError> {
    let is_plain = options.scheme == Some(Scheme::Plain);
    if let Some(credential) = std::str::from_utf8(hash).ok().filter(|_| !is_plain).and_then(scheme::self_describing) {
        return Ok(credential);
    }
    let bytes = || hex::decode(hash).map_err(|_| EmqxError::NotHexadecimal);
    let position = || {
        let position = options.salt_position.or(salt.is_empty().then_some(SaltPosition::Disable));
        position.ok_or(EmqxError::NeedsSaltPosition)
    };
    match options.scheme.ok_or(EmqxError::NeedsScheme)? {
        Scheme::Bcrypt => Err(EmqxError::NotBcrypt.into()),
        Scheme::Digest(function) => Ok(scheme::salted(function, position()?, salt, &bytes()?)),
        Scheme::Pbkdf2(function) => {
            let iterations = options.iterations.ok_or(EmqxError::NeedsIterations)?;
            Ok(scheme::pbkdf2(function, iterations, salt, &bytes()?))
        }
        Scheme::Plain => {
            let [prefix, suffix] = position()?.around(salt);
            let password = hash.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
            scheme::plain(password.ok_or(EmqxError::WrongSaltPosition)?)
        }
    }
}
