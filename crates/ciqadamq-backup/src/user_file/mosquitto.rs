//! The password files of Mosquitto and NanoMQ, and the file of Mosquitto's Dynamic Security plugin.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_api::json::{Json, Kind};

use super::{
    Credential, MosquittoError, Options, Origin, Parsed, Row, RowError, SaltPosition, Scheme, Source, foreign, scheme,
};

const HASH_BYTES: usize = 64;

/// Reads lines of `name:hash`. `None` if the text is no such file.
pub(super) fn read_password_file(text: &str, options: &Options) -> Option<Parsed> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let has_hash = lines.clone().any(|(_, line)| line.split_once(':').is_some_and(|(_, rest)| is_hash(rest.trim())));
    if !has_hash && (lines.clone().next().is_none() || !lines.clone().all(|(_, line)| line.contains(':'))) {
        return None;
    }
    let rows = lines.map(|(number, line)| (format!("line {number}"), user(line, options))).collect();
    Some(Parsed { rows, origin: Some(Origin::new(Source::Mosquitto)), ..Parsed::default() })
}

/// Reads `dynamic-security.json`. `None` if the document is something else.
pub(super) fn read_dynamic_security(document: Json<'_>) -> Option<Parsed> {
    let mut origin = Origin::new(Source::Mosquitto);
    let mut rows = Vec::new();
    for (number, client) in (1..).zip(document.get("clients").items()?) {
        let place = format!("client {number}");
        let name = client.get("username").as_str().unwrap_or_default();
        let name = name.escape_debug();
        if client.kind() == Kind::Object && client.get("password").is_null() && client.get("encoded_password").is_null()
        {
            origin.left_out.push(format!("{place} ({name}): the whole client, which has no password"));
            continue;
        }
        if client.get("clientid").as_str().is_some_and(|id| !id.is_empty()) {
            origin.left_out.push(format!("{place} ({name}): its restriction to one client id"));
        }
        rows.push((place, dynamic_security_client(client)));
    }
    Some(Parsed { rows, origin: Some(origin), ..Parsed::default() })
}

fn user(line: &str, options: &Options) -> Result<Row, RowError> {
    let (name, secret) = split(line)?;
    let credential = match (secret.as_str(), scheme::hash_kind(&secret)) {
        ("", _) => return Err(MosquittoError::NoPassword.into()),
        (secret, _) if is_hash(secret) => hash(secret).ok_or(MosquittoError::DamagedHash)?,
        // Other hashes are refused. The file of mosquitto-go-auth, for example, does not say how its salts are encoded.
        (_, Some(kind)) => return Err(MosquittoError::UnsupportedHash { kind }.into()),
        (secret, None) if options.scheme == Some(Scheme::Plain) => scheme::plain(secret.as_bytes())?,
        _ => return Err(MosquittoError::NoHash.into()),
    };
    foreign::row(&name, credential)
}

/// Reads `name:secret`, or NanoMQ's `"name": "password"`.
fn split(line: &str) -> Result<(String, String), MosquittoError> {
    if line.starts_with('"') {
        let pair = serde_json::from_str::<BTreeMap<String, String>>(&format!("{{{}}}", line.trim_end_matches(',')));
        let pair = pair.ok().filter(|pair| pair.len() == 1).and_then(|mut pair| pair.pop_first());
        return pair.ok_or(MosquittoError::MalformedQuotedLine);
    }
    let (name, secret) = line.split_once(':').ok_or(MosquittoError::MalformedLine)?;
    let secret = secret.trim();
    let is_quoted = |text: &str| text.starts_with(['"', '\'']) && text[1..].contains(&text[..1]);
    if is_quoted(name) || is_quoted(secret) {
        return Err(MosquittoError::AmbiguousQuotes);
    }
    Ok((name.trim().into(), secret.into()))
}

fn dynamic_security_client(client: Json<'_>) -> Result<Row, RowError> {
    let text = |field: &'static str| client.get(field).as_str().ok_or(MosquittoError::NotAString { field });
    // Mosquitto 2.0 stores the hash in three fields, and 2.1 in `encoded_password`.
    let encoded = match text("encoded_password") {
        Ok(encoded) => encoded.into_owned(),
        Err(_) => {
            let iterations = client.get("iterations").as_number().and_then(|number| number.as_u64());
            let iterations = iterations.ok_or(MosquittoError::InvalidIterations)?;
            format!("$7${iterations}${}${}", text("salt")?, text("password")?)
        }
    };
    let disabled = match client.get("disabled") {
        flag if flag.is_null() => None,
        flag => Some(flag.as_bool().ok_or(MosquittoError::InvalidDisabled)?),
    };
    Ok(Row { disabled, ..foreign::row(&text("username")?, hash(&encoded).ok_or(MosquittoError::DamagedHash)?)? })
}

fn is_hash(secret: &str) -> bool {
    ["$6$", "$7$", "$argon2", "$2a$", "$2b$", "$2y$"].iter().any(|prefix| secret.starts_with(prefix))
}

fn hash(text: &str) -> Option<Credential> {
    let decode = |encoded: &str| BASE64_STANDARD.decode(encoded).ok();
    let digest = |encoded: &str| decode(encoded).filter(|bytes| bytes.len() == HASH_BYTES);
    match text.split('$').collect::<Vec<_>>()[..] {
        ["", "6", salt, hash] => Some(scheme::salted("sha512", SaltPosition::Suffix, &decode(salt)?, &digest(hash)?)),
        ["", "7", iterations, salt, key] => {
            Some(scheme::pbkdf2("sha512", iterations.parse().ok()?, &decode(salt)?, &digest(key)?))
        }
        _ => scheme::self_describing(text),
    }
}
