//! Compares a plugin's settings with its schema. Findings name keys and never show values, which may be secret.

use std::net::SocketAddr;
use std::time::Duration;

use reqwest::Url;
use rmqtt::utils::{to_bytesize, to_duration};
use serde_json::{Map, Value};

/// The values that a key accepts.
pub(super) enum Kind {
    Bool,
    /// Both limits are included.
    Int(i64, i64),
    Float,
    Text,
    /// One of these words, which are separated by spaces.
    Word(&'static str),
    Time,
    /// A duration of at least one second.
    Period,
    Size,
    Address,
    /// A URL with one of these schemes.
    Link(&'static str),
    /// `host:port`, optionally after `tcp://` or `tls://`.
    Server,
    List(Box<Kind>),
    Table(Fields),
    /// A table in which an unknown key is an error.
    Closed(Fields),
    /// A table with these keys. Other values are left to the plugin.
    IfTable(Fields),
    /// A table with any keys and text values.
    Pairs,
    /// Left to the plugin.
    Any,
}

/// Key names, separated by spaces, with their kind. `!` after a name makes the key required.
pub(super) type Fields = Vec<(&'static str, Kind)>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The paths of the unknown keys. Each also has an error or a warning.
    pub(super) unknown_keys: Vec<String>,
}

pub(super) fn validate(schema: &Kind, settings: &Value) -> Findings {
    let mut findings = Findings::default();
    findings.value("", schema, settings);
    findings
}

/// A scalar as text. rmqtt converts between scalars, because environment variables are always text.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

pub(super) fn is_true(value: &Value) -> bool {
    config::Value::from(text(value)).into_bool().unwrap_or(false)
}

impl Findings {
    fn value(&mut self, path: &str, kind: &Kind, value: &Value) {
        match (kind, value) {
            (Kind::Table(fields) | Kind::IfTable(fields), Value::Object(table)) => {
                self.table(path, fields, table, false)
            }
            (Kind::Any | Kind::IfTable(_), _) => {}
            (Kind::Closed(fields), Value::Object(table)) => self.table(path, fields, table, true),
            (Kind::Pairs, Value::Object(table)) if table.values().all(|value| text(value).is_some()) => {}
            (Kind::List(kind), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.value(&format!("{path}[{index}]"), kind, item);
                }
            }
            _ => match text(value).filter(|text| kind.accepts(text)) {
                None => self.errors.push(format!("{path} must be {}", kind.description())),
                Some(text) if matches!(kind, Kind::Time | Kind::Period) && !is_duration(&text) => {
                    self.warnings.push(format!(
                        "{path} is read as {:?}; write {}",
                        to_duration(&text),
                        kind.description()
                    ));
                }
                Some(_) => {}
            },
        }
    }

    fn table(&mut self, path: &str, fields: &Fields, table: &Map<String, Value>, is_closed: bool) {
        let path_of = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
        let mut known = Vec::new();
        for (names, kind) in fields {
            for name in names.split_whitespace() {
                let key = name.trim_end_matches('!');
                known.push(key);
                match table.get(key) {
                    Some(value) => self.value(&path_of(key), kind, value),
                    None if key != name => self.errors.push(format!("{} is missing", path_of(key))),
                    None => {}
                }
            }
        }
        for key in table.keys().filter(|key| !known.contains(&key.as_str())) {
            let nearest = known.iter().map(|known| (strsim::damerau_levenshtein(key, known), known)).min();
            let hint =
                nearest.filter(|(distance, _)| *distance <= 3).map(|(_, key)| format!("; did you mean `{key}`?"));
            self.unknown_keys.push(path_of(key));
            let list = if is_closed { &mut self.errors } else { &mut self.warnings };
            list.push(format!("unknown key `{}`{}", path_of(key), hint.unwrap_or_default()));
        }
    }
}

impl Kind {
    fn accepts(&self, text: &str) -> bool {
        let is_in = |words: &str, text: &str| words.split(' ').any(|word| word == text);
        match self {
            Self::Bool => config::Value::from(text).into_bool().is_ok(),
            Self::Int(min, max) => text.trim_end_matches(".0").parse().is_ok_and(|n: i64| (*min..=*max).contains(&n)),
            Self::Float => text.parse::<f64>().is_ok(),
            Self::Text | Self::Time | Self::Any => true,
            Self::Word(words) => is_in(words, text),
            Self::Period => to_duration(text) >= Duration::from_secs(1),
            Self::Size => to_bytesize(text).is_ok(),
            Self::Address => text.parse::<SocketAddr>().is_ok(),
            Self::Link(schemes) => Url::parse(text).is_ok_and(|url| is_in(schemes, url.scheme())),
            Self::Server => text.split_once("://").is_none_or(|(scheme, _)| is_in("tcp tls", &scheme.to_lowercase())),
            Self::List(_) | Self::Table(_) | Self::Closed(_) | Self::IfTable(_) | Self::Pairs => false,
        }
    }

    fn description(&self) -> String {
        match self {
            Self::Bool => "true or false".into(),
            Self::Int(min, i64::MAX) => format!("an integer of at least {min}"),
            Self::Int(min, max) => format!("an integer from {min} to {max}"),
            Self::Float => "a number".into(),
            Self::Text | Self::Any => "a string".into(),
            Self::Word(words) => format!("one of: {}", words.replace(' ', ", ")),
            Self::Time => "a duration such as \"500ms\", \"30s\" or \"1h30m\"".into(),
            Self::Period => "a duration of at least \"1s\"".into(),
            Self::Size => "a size such as \"64MB\"".into(),
            Self::Address => "an IP address and a port".into(),
            Self::Link(schemes) => format!("a URL with the scheme {}", schemes.replace(' ', " or ")),
            Self::Server => "tcp://host:port or tls://host:port".into(),
            Self::List(_) => "a list".into(),
            Self::Table(_) | Self::Closed(_) | Self::IfTable(_) => "a table".into(),
            Self::Pairs => "a table of strings; quote keys that contain a dot".into(),
        }
    }
}

/// rmqtt reads each part of a duration that it does not understand as zero.
fn is_duration(text: &str) -> bool {
    const UNITS: [char; 6] = ['s', 'm', 'h', 'd', 'w', 'f'];
    let is_part = |part: &str| part.strip_suffix(UNITS).is_some_and(|number| number.parse::<u64>().is_ok());
    text == "0" || text.to_lowercase().replace("ms", "s").split_inclusive(UNITS).all(is_part)
}
