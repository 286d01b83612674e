//! How one value is read from TOML or from an environment variable, and how it is shown again.
//!
//! A kind says what it accepts in its error, so that the operator needs no manual to correct a value.

use std::fmt::{Debug, Display};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use ciqadamq_core::Secret;
use ipnet::IpNet;
use toml_edit::Value;

use super::error::ValueError;
use super::model::{DbUrl, LogFilter};

/// A value as it was given.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Input<'a> {
    /// From a file.
    Toml(&'a Value),
    /// From an environment variable.
    Text(&'a str),
}

impl<'a> Input<'a> {
    pub(super) fn text(self, wanted: &str) -> Result<&'a str, ValueError> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Toml(Value::String(s)) => Ok(s.value()),
            Self::Toml(other) => Err(wrong_type(wanted, other)),
        }
    }
}

/// The error for a value of another TOML type.
pub(crate) fn wrong_type(expected: impl Into<String>, found: &Value) -> ValueError {
    ValueError::WrongType { expected: expected.into(), found: a_type(found) }
}

/// The error for a text that is not among the accepted ones. It quotes the text.
pub fn invalid(expected: impl Into<String>, found: &str) -> ValueError {
    ValueError::Invalid { expected: expected.into(), found: format!("`{}`", excerpt(found)) }
}

fn a_type(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "a string",
        Value::Integer(_) => "an integer",
        Value::Float(_) => "a float",
        Value::Boolean(_) => "a boolean",
        Value::Datetime(_) => "a date",
        Value::Array(_) => "a list",
        Value::InlineTable(_) => "a table",
    }
}

/// A way to read and show values of one type.
pub trait Kind {
    /// The type of the values.
    type Out;
    /// Reads a value; the error says what is wrong and what would be right.
    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError>;
    /// The value as TOML; `None` if nothing is set.
    fn show(&self, value: &Self::Out) -> Option<String>;
}

/// `true` or `false`; in the environment also `1` and `0`.
pub struct Bool;

impl Kind for Bool {
    type Out = bool;
    fn read(&self, input: Input<'_>) -> Result<bool, ValueError> {
        match input {
            Input::Toml(Value::Boolean(b)) => Ok(*b.value()),
            Input::Toml(other) => Err(wrong_type("true or false", other)),
            Input::Text(text) if text == "1" || text.eq_ignore_ascii_case("true") => Ok(true),
            Input::Text(text) if text == "0" || text.eq_ignore_ascii_case("false") => Ok(false),
            Input::Text(other) => Err(invalid("`true`, `1`, `false` or `0`", other)),
        }
    }
    fn show(&self, value: &bool) -> Option<String> {
        Some(value.to_string())
    }
}

/// An integer within limits, both included.
pub(crate) struct Int<T>(pub T, pub T);

impl<T: Copy + Display + PartialOrd + TryFrom<i64>> Kind for Int<T> {
    type Out = T;
    fn read(&self, input: Input<'_>) -> Result<T, ValueError> {
        let Self(min, max) = self;
        let wanted = format!("an integer from {min} to {max}");
        let number = match input {
            Input::Toml(Value::Integer(i)) => Some(*i.value()),
            Input::Toml(other) => return Err(wrong_type(wanted, other)),
            Input::Text(text) => text.parse().ok(),
        };
        let wrong = || match input {
            Input::Toml(value) => ValueError::Invalid { expected: wanted, found: value.to_string().trim().to_owned() },
            Input::Text(text) => invalid(wanted, text),
        };
        number.and_then(|n| T::try_from(n).ok()).filter(|n| min <= n && n <= max).ok_or_else(wrong)
    }
    fn show(&self, value: &T) -> Option<String> {
        Some(value.to_string())
    }
}

/// An IP address and a port.
pub(crate) struct Addr;

impl Kind for Addr {
    type Out = SocketAddr;
    fn read(&self, input: Input<'_>) -> Result<SocketAddr, ValueError> {
        let wanted = "an IP address and a port, such as \"0.0.0.0:1883\" or \"[::]:1883\"";
        let text = input.text(wanted)?;
        text.parse().map_err(|_| invalid(wanted, text))
    }
    fn show(&self, value: &SocketAddr) -> Option<String> {
        Some(format!("\"{value}\""))
    }
}

/// A value that may be left out or switched off with an empty string.
pub(crate) struct Opt<K>(pub K);

impl<K: Kind> Kind for Opt<K> {
    type Out = Option<K::Out>;
    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        match input {
            Input::Text("") => Ok(None),
            Input::Toml(Value::String(s)) if s.value().is_empty() => Ok(None),
            other => self.0.read(other).map(Some),
        }
    }
    fn show(&self, value: &Self::Out) -> Option<String> {
        value.as_ref().and_then(|value| self.0.show(value))
    }
}

/// A path, relative to the working directory.
pub(crate) struct FilePath;

impl Kind for FilePath {
    type Out = PathBuf;
    fn read(&self, input: Input<'_>) -> Result<PathBuf, ValueError> {
        match input.text("a path")? {
            "" => Err(ValueError::Empty { expected: "a path" }),
            text if text.chars().any(char::is_control) => Err(ValueError::ControlCharacterInPath),
            text => Ok(text.into()),
        }
    }
    fn show(&self, value: &PathBuf) -> Option<String> {
        Some(quote(&value.display().to_string()))
    }
}

/// Address of a vault or a service: a URL without anything secret in it.
pub(crate) struct HttpServer;

impl Kind for HttpServer {
    type Out = String;
    fn read(&self, input: Input<'_>) -> Result<String, ValueError> {
        let text = input.text("a URL, such as \"https://host.example:8200\"")?.trim();
        // The error does not quote the text, which may contain a password.
        ciqadamq_secrets::parse_address(text)?;
        Ok(text.to_owned())
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(quote(value))
    }
}

/// The name of a claim in a JSON Web Token.
pub(crate) struct ClaimName;

impl Kind for ClaimName {
    type Out = String;
    fn read(&self, input: Input<'_>) -> Result<String, ValueError> {
        input.text("the name of a claim, such as \"uid\"").map(str::to_owned)
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(quote(value))
    }
}

/// A string that a function checks.
pub(crate) struct Checked(pub fn(&str) -> Result<(), ValueError>);

impl Kind for Checked {
    type Out = String;
    fn read(&self, input: Input<'_>) -> Result<String, ValueError> {
        let text = input.text("a string")?;
        self.0(text).map(|()| text.to_owned())
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(quote(value))
    }
}

/// A URL that a function checks. Spaces and line ends around it come from pasting, and are dropped.
pub(crate) struct Url(pub fn(&str) -> Result<(), ValueError>);

impl Kind for Url {
    type Out = String;
    fn read(&self, input: Input<'_>) -> Result<String, ValueError> {
        Checked(self.0).read(Input::Text(input.text("a string")?.trim()))
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(quote(value))
    }
}

/// A path or a name in a vault; may hold `{name}`.
pub(crate) struct VaultPath;

impl Kind for VaultPath {
    type Out = String;
    fn read(&self, input: Input<'_>) -> Result<String, ValueError> {
        let text = input.text("a path in the vault, such as \"ciqada/{name}\"")?;
        match ciqadamq_secrets::path_problem(text) {
            Some(problem) => Err(ValueError::VaultPath { problem }),
            None => Ok(text.to_owned()),
        }
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(quote(value))
    }
}

/// The longest secret, which is also the API's limit for a token.
const SECRET_BYTES_MAX: usize = ciqadamq_secrets::value::VALUE_BYTES_MAX;

/// A secret value. It has a minimum length, and must not be a placeholder from an example.
pub(crate) struct Hidden {
    /// The minimum length in bytes.
    pub min: usize,
    /// Allow only printable ASCII without spaces.
    pub graphic_only: bool,
    /// Values that are refused at any length, in lower case.
    pub placeholders: &'static [&'static str],
}

impl Kind for Hidden {
    type Out = Secret;
    fn read(&self, input: Input<'_>) -> Result<Secret, ValueError> {
        let text = input.text("a string")?;
        let lower = text.trim().to_ascii_lowercase();
        if self.placeholders.iter().any(|p| lower == *p) {
            return Err(ValueError::Placeholder);
        }
        if text.len() < self.min {
            return Err(ValueError::SecretTooShort { bytes: text.len(), min: self.min });
        }
        if text.len() > SECRET_BYTES_MAX {
            return Err(ValueError::SecretTooLong { max: SECRET_BYTES_MAX });
        }
        if self.graphic_only && !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ValueError::SecretNotPrintable);
        }
        if text.chars().any(|c| c.is_control()) || text != text.trim() {
            return Err(ValueError::SecretWithWhitespace);
        }
        Ok(Secret::new(text))
    }
    fn show(&self, _: &Secret) -> Option<String> {
        Some("\"(redacted)\"".into())
    }
}

/// One of a few words.
pub(crate) struct Choice<T: 'static>(pub &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Kind for Choice<T> {
    type Out = T;
    fn read(&self, input: Input<'_>) -> Result<T, ValueError> {
        let words: Vec<String> = self.0.iter().map(|(word, _)| format!("\"{word}\"")).collect();
        let wanted = words.join(" or ");
        let text = input.text(&wanted)?;
        let found = self.0.iter().find(|(word, _)| *word == text);
        found.map(|(_, value)| *value).ok_or_else(|| invalid(wanted, text))
    }
    fn show(&self, value: &T) -> Option<String> {
        self.0.iter().find(|(_, v)| v == value).map(|(word, _)| format!("\"{word}\""))
    }
}

/// A list of strings; in the environment separated by commas.
pub struct List;

impl Kind for List {
    type Out = Vec<String>;
    fn read(&self, input: Input<'_>) -> Result<Vec<String>, ValueError> {
        let wanted = "a list of strings, such as [\"a\", \"b\"]";
        match input {
            Input::Text(text) => Ok(text.split(',').map(|s| s.trim().to_owned()).filter(|s| !s.is_empty()).collect()),
            Input::Toml(Value::Array(list)) => {
                list.iter().map(|item| item.as_str().map(str::to_owned)).collect::<Option<_>>().ok_or_else(|| {
                    ValueError::WrongType { expected: wanted.into(), found: "an entry that is not a string" }
                })
            }
            Input::Toml(other) => Err(wrong_type(wanted, other)),
        }
    }
    fn show(&self, value: &Vec<String>) -> Option<String> {
        let items: Vec<String> = value.iter().map(|s| quote(s)).collect();
        Some(format!("[{}]", items.join(", ")))
    }
}

/// The maximum number of networks in a list. Each new connection is compared with all of them.
const NETWORKS_MAX: usize = 64;

/// A list of IP addresses and networks.
pub(crate) struct Networks;

impl Kind for Networks {
    type Out = Vec<IpNet>;
    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        let network = |entry: &String| {
            let parsed = entry.parse::<IpNet>().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from));
            parsed
                .map(|network| network.trunc())
                .map_err(|source| ValueError::Network { entry: excerpt(entry), source })
        };
        let networks = List.read(input)?.iter().map(network).collect::<Result<Vec<_>, _>>()?;
        match networks.len() {
            ..=NETWORKS_MAX => Ok(networks),
            count => Err(ValueError::TooManyNetworks { count, max: NETWORKS_MAX }),
        }
    }
    fn show(&self, value: &Self::Out) -> Option<String> {
        List.show(&value.iter().map(ToString::to_string).collect())
    }
}

/// A list of node addresses, each as `id@host:port` with an optional scheme.
pub(crate) struct NodeList {
    /// The scheme before the host: `http://` or empty.
    pub scheme: &'static str,
}

impl Kind for NodeList {
    type Out = Vec<String>;
    fn read(&self, input: Input<'_>) -> Result<Vec<String>, ValueError> {
        let entries = List.read(input)?;
        let mut ids = Vec::new();
        for entry in &entries {
            let wrong = || invalid(format!("entries `id@{}host:port` with an id from 1 to 65535", self.scheme), entry);
            let (id, rest) = entry.split_once('@').ok_or_else(wrong)?;
            let id = u16::from_str(id).ok().filter(|id| *id > 0).ok_or_else(wrong)?;
            // `https://` is accepted wherever `http://` is.
            let rest = match self.scheme {
                "" => Some(rest),
                scheme => rest.strip_prefix(scheme).or_else(|| rest.strip_prefix("https://")),
            };
            let (host, port) = rest.and_then(|rest| rest.rsplit_once(':')).ok_or_else(wrong)?;
            if host.is_empty() || host.contains(['/', ' ', '@']) || u16::from_str(port).map_or(true, |p| p == 0) {
                return Err(wrong());
            }
            if ids.contains(&id) {
                return Err(ValueError::DuplicateNode { node: id });
            }
            ids.push(id);
        }
        Ok(entries)
    }
    fn show(&self, value: &Vec<String>) -> Option<String> {
        List.show(value)
    }
}

/// `sled://PATH`.
pub(crate) struct Database;

impl Kind for Database {
    type Out = DbUrl;
    fn read(&self, input: Input<'_>) -> Result<DbUrl, ValueError> {
        let wanted = "\"sled://PATH\"";
        let text = input.text(wanted)?;
        match text.split_once("://") {
            Some(("sled", path)) if !path.is_empty() && !path.contains('\0') => Ok(DbUrl { path: path.into() }),
            Some(("sled", _)) => Err(ValueError::NoDatabasePath),
            Some(("redb", _)) => Err(ValueError::Redb),
            _ => Err(ValueError::Malformed { expected: format!("{wanted}, such as \"sled://data/users\"") }),
        }
    }
    fn show(&self, value: &DbUrl) -> Option<String> {
        Some(quote(&format!("sled://{}", value.path.display())))
    }
}

/// A filter of `tracing`.
pub(crate) struct Filter;

impl Kind for Filter {
    type Out = LogFilter;
    fn read(&self, input: Input<'_>) -> Result<LogFilter, ValueError> {
        let wanted = "a log filter, such as \"info\" or \"warn,ciqadamq_auth=debug\"";
        let text = input.text(wanted)?;
        if text.trim().is_empty() {
            return Err(ValueError::Empty { expected: wanted });
        }
        // `tracing` takes a bare word for a target, so a misspelt level would turn all logging off.
        let is_level = |word: &str| word.parse::<tracing::level_filters::LevelFilter>().is_ok();
        let mut words = text.split(',').map(str::trim).filter(|word| !word.contains(['=', '[', ':', '_']));
        if let Some(word) = words.find(|word| !word.is_empty() && !is_level(word)) {
            return Err(ValueError::UnknownLogLevel { expected: wanted, word: word.to_owned() });
        }
        match tracing_subscriber::EnvFilter::builder().parse(text) {
            Ok(_) => Ok(LogFilter(text.to_owned())),
            Err(source) => Err(ValueError::LogFilter { expected: wanted, source }),
        }
    }
    fn show(&self, value: &LogFilter) -> Option<String> {
        Some(quote(&value.0))
    }
}

/// As a TOML string.
fn quote(text: &str) -> String {
    Value::from(text).to_string()
}

/// Escapes and shortens a value, so that an error can quote it on one line.
pub(crate) fn excerpt(text: &str) -> String {
    let mut shown = String::new();
    for c in text.chars().take(60) {
        match c {
            // Quotes and backslashes need no escape here.
            '"' | '\'' | '\\' => shown.push(c),
            c => shown.extend(c.escape_debug()),
        }
    }
    if text.chars().nth(60).is_some() {
        shown.push_str("...");
    }
    shown
}
