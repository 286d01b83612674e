//! Keeps JSON Web Tokens out of the log.

use std::io::{self, Write};

use ciqadamq_core::jwt::redact_within;
use log::{Log, Metadata, Record};

const TARGET: &str = "rmqtt_auth_jwt";

/// The errors of the plugin's library, and what they mean.
const CAUSES: [(&str, &str); 7] = [
    ("ExpiredSignature", "it has expired"),
    ("ImmatureSignature", "it is not valid yet"),
    ("InvalidSignature", "its signature is wrong"),
    ("InvalidAlgorithm", "its algorithm does not fit the key"),
    ("InvalidSubject", "its sub claim is wrong"),
    ("InvalidIssuer", "its iss claim is wrong"),
    ("InvalidAudience", "its aud claim is wrong"),
];

/// Hides each token in a record. A client can send one as its user name, which many records have, also the engine's. Each
/// record must arrive in a single write.
pub(super) struct Redacting<W>(pub(super) W);

/// Logs why rmqtt-auth-jwt has refused a token. The plugin's own record contains the token, and is suppressed. All other
/// records pass unchanged.
pub(super) struct Explaining<L>(pub(super) L);

impl<W: Write> Write for Redacting<W> {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        self.0.write_all(redact_within(&String::from_utf8_lossy(record)).as_bytes())?;
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<L: Log> Log for Explaining<L> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        let is_warning = record.target() == TARGET && record.level() == log::Level::Warn;
        let Some(cause) = is_warning.then(|| cause(&record.args().to_string())).flatten() else {
            return self.0.log(record);
        };
        let metadata = record.metadata().clone();
        self.0.log(&Record::builder().metadata(metadata).args(format_args!("token refused: {cause}")).build());
    }

    fn flush(&self) {
        self.0.flush();
    }
}

/// Reads `CLIENT token:TOKEN, error: ERROR`. A client chooses most of that, so the result repeats none of it.
fn cause(text: &str) -> Option<&'static str> {
    let (_, error) = text.rsplit_once(", error: ").filter(|(start, _)| start.contains(" token:"))?;
    let known = CAUSES.iter().find(|(name, _)| *name == error);
    Some(known.map_or("it is malformed, or lacks a required claim", |(_, cause)| cause))
}
