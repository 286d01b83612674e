//! `[http_groups.NAME]`: the groups that deliver to a web application.

mod secrets;

use std::collections::BTreeMap;
use std::path::PathBuf;

use ciqadamq_core::{EventKind, Secret, is_valid_filter, split_prefix};
use ciqadamq_secrets::headers::ConfiguredHeaders;
use ciqadamq_session_state::{EVENT_PREFIX, UserEvent};
use toml_edit::Value;

pub(super) use self::secrets::read_environment;
use self::secrets::{Headers, WebhookSecret};
pub(super) use self::secrets::{Target, TargetUrl};
use super::api_tokens::{check_secret_name, entry};
use super::duration::Secs;
use super::error::ValueError;
use super::kinds::{Bool, FilePath, Input, Int, Kind, List, Opt, invalid, wrong_type};
use super::model::Config;
use super::read::Reading;

/// The key of the whole table.
pub(crate) const HTTP_GROUPS: &str = "http_groups";
/// Each filter of each group has a queue, a task and its metrics.
const GROUPS_MAX: usize = 16;
const FILTERS_MAX: usize = 16;
const FILTER_BYTES_MAX: usize = 256;

/// One group. docs/http-groups.md explains its keys.
#[derive(Debug, Clone)]
pub struct HttpGroup {
    /// The target of the requests.
    pub url: Target,
    /// Distinct Topic Filters. The list is not empty.
    pub filters: Vec<String>,
    /// Its one or two values in the file or the environment. A vault or a secrets directory takes precedence.
    pub secret: Option<Secret>,
    /// The extra headers of each request.
    pub headers: ConfiguredHeaders,
    /// Whether a request carries a list, whose items the response acknowledges by their ids. It is required, because
    /// the application must be written for one of the two forms.
    pub batches: Option<bool>,
    /// The only authorities that HTTPS trusts, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// The concurrent requests of each filter.
    pub max_requests: u16,
    /// With batches, a further limit for each filter for events, apart from one for receipts alone.
    pub max_event_requests: u16,
    /// The longest time for one request.
    pub timeout_secs: u64,
    /// Whether a lane has one request at a time.
    pub ordered: bool,
    /// A message is parked if it still fails this long after its first failure.
    pub park_after_secs: u32,
    /// Whether the messages outlast `mqtt.message_expiry_secs`.
    pub durable: bool,
    /// The longest queue of each filter; 0 = no limit.
    pub max_messages: u64,
}

/// Declares each key of a group once, with the values that it accepts and its default.
macro_rules! group_keys {
    ($($key:ident: $kind:expr => $default:expr;)*) => {
        impl HttpGroup {
            fn with_defaults() -> Self {
                Self { $($key: $default),* }
            }

            fn set(&mut self, key: &str, input: Input<'_>) -> Result<(), ValueError> {
                match key {
                    $(stringify!($key) => self.$key = $kind.read(input).map_err(|error| entry(key, error))?,)*
                    _ => return Err(invalid(format!("the keys {}", [$(stringify!($key)),*].join(", ")), key)),
                }
                Ok(())
            }

            fn show(&self) -> String {
                let values = [$((stringify!($key), $kind.show(&self.$key))),*];
                inline_table(values.into_iter().filter_map(|(key, value)| Some((key, value?))))
            }
        }
    };
}

group_keys! {
    url: TargetUrl => Target::default();
    filters: List => Vec::new();
    secret: Opt(WebhookSecret) => None;
    headers: Headers => ConfiguredHeaders::Off;
    batches: Opt(Bool) => None;
    ca_file: Opt(FilePath) => None;
    max_requests: Int::<u16>(1, 1024) => 16;
    max_event_requests: Int::<u16>(1, 1024) => 4;
    timeout_secs: Secs::<u64>(1, 300) => 15;
    ordered: Bool => true;
    park_after_secs: Secs::<u32>(1, u32::MAX) => 3600;
    durable: Bool => true;
    max_messages: Int::<u64>(0, 1_000_000_000) => 0;
}

/// A table with one table for each group.
pub(crate) struct HttpGroups;

impl Kind for HttpGroups {
    type Out = BTreeMap<String, HttpGroup>;

    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        let Input::Toml(Value::InlineTable(groups)) = input else {
            return Err(ValueError::Malformed { expected: "one section [http_groups.NAME] for each group".into() });
        };
        if groups.len() > GROUPS_MAX {
            return Err(ValueError::Malformed { expected: format!("at most {GROUPS_MAX} groups") });
        }
        let read = |(name, value): (&str, &Value)| {
            check_secret_name(name)?;
            Ok((name.to_owned(), read_group(value).map_err(|error| entry(name, error))?))
        };
        groups.iter().map(read).collect()
    }

    fn show(&self, groups: &Self::Out) -> Option<String> {
        Some(inline_table(groups.iter().map(|(name, group)| (name.as_str(), group.show()))))
    }
}

/// Names each group that has not chosen the form of its requests.
pub(super) fn check(reading: &mut Reading) {
    const CHOICE: &str = "with true, a request carries a list, and the backend must name the ids that are done; with \
        false, it carries one message, and any 2xx acknowledges that, so an error page with the status 200 loses it";
    let undecided = reading.config.http_groups.iter().filter(|(_, group)| group.batches.is_none());
    let texts: Vec<_> = undecided.map(|(name, _)| format!("`{name}` needs the key `batches`; {CHOICE}")).collect();
    for text in texts {
        reading.complain(HTTP_GROUPS, text);
    }
}

pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, group) in &config.http_groups {
        warnings.extend(secrets::warnings(config, name, group));
        if config.production.exposes(&group.url.address) {
            warnings.push(format!("{HTTP_GROUPS}.{name}.url: messages cross the network unencrypted; use https"));
        }
    }
    warnings
}

fn read_group(value: &Value) -> Result<HttpGroup, ValueError> {
    let table = value.as_inline_table().ok_or_else(|| wrong_type("a section [http_groups.NAME]", value))?;
    let mut group = HttpGroup::with_defaults();
    for (key, value) in table {
        group.set(key, Input::Toml(value))?;
    }
    if group.url.address.is_empty() {
        return Err(ValueError::Malformed { expected: "the key `url`".into() });
    }
    check_filters(&group.filters).map_err(|error| entry("filters", error))?;
    Ok(group)
}

fn check_filters(filters: &[String]) -> Result<(), ValueError> {
    if filters.is_empty() || filters.len() > FILTERS_MAX {
        let expected = format!("1 to {FILTERS_MAX} Topic Filters, such as [\"chatsync/+\"]");
        return Err(ValueError::Malformed { expected });
    }
    for (position, filter) in filters.iter().enumerate() {
        let is_plain = is_valid_filter(filter).is_ok() && matches!(split_prefix(filter), Ok((None, _)));
        if !is_plain || filter.len() > FILTER_BYTES_MAX {
            return Err(invalid(
                format!("valid Topic Filters of up to {FILTER_BYTES_MAX} bytes, without $share"),
                filter,
            ));
        }
        if filter.contains("{userid}") {
            return Err(invalid("+ in place of {userid}", filter));
        }
        if filter.starts_with(EVENT_PREFIX) && !matches_events(filter) {
            let filters: Vec<_> = EventKind::ALL.iter().map(|kind| kind.topic("+")).collect();
            return Err(invalid(format!("one of {}", filters.join(", ")), filter));
        }
        if filters[..position].contains(filter) {
            return Err(invalid("each filter only once", filter));
        }
    }
    Ok(())
}

/// The topic of an event ends with a userid.
fn matches_events(filter: &str) -> bool {
    UserEvent::may_match(filter) && (filter.ends_with('#') || filter.split('/').count() == 3)
}

fn inline_table<'a>(entries: impl Iterator<Item = (&'a str, String)>) -> String {
    let entries: Vec<_> = entries.map(|(key, value)| format!("{key} = {value}")).collect();
    format!("{{{}}}", entries.join(", "))
}
