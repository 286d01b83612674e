//! Reads a preset, the files' texts and the environment into a [`Config`]: pure, and never stops at the first problem.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::path::PathBuf;

use toml_edit::{Document, InlineTable, Item, TableLike, Value};

use super::api_tokens;
use super::error::ValueError;
use super::http_groups::HTTP_GROUPS;
use super::keys::{self, KEYS};
use super::kinds::Input;
use super::model::Config;
use super::preset;
use super::problem::{Place, Problem};
use super::sizing::Sizing;

/// For each key that was set, the places that gave its value, lowest layer first. Only a merged value has several.
pub(crate) type Places = HashMap<&'static str, Vec<Place>>;

/// The result of reading: the values, their origins, and the problems.
#[derive(Debug, Default)]
pub struct Reading {
    /// The values.
    pub config: Config,
    /// The origins of the values.
    pub places: Places,
    /// The problems found so far.
    pub problems: Vec<Problem>,
    /// The values of [`keys::TABLES`] while the layers are merged. An entry may be valid only after the last one.
    tables: BTreeMap<&'static str, InlineTable>,
}

/// A configuration file.
pub struct File {
    /// The path, for the messages.
    pub path: PathBuf,
    /// The content.
    pub text: String,
}

impl Reading {
    /// Reads the preset, the files and the environment. Each of these layers overrides those before it.
    pub fn of(files: &[File], lookup: impl Fn(&str) -> Option<OsString>) -> Self {
        // The higher layers choose the preset and give the node's size, so they are read twice.
        let own = Self::default().with(files, &lookup);
        let sizing = Sizing::of(&own.config);
        let mut reading = Self::default();
        let Some(name) = own.config.preset.name else {
            let Some(sizing) = sizing else { return own };
            reading.text(&sizing.store_layer(), &|_| Place::Size);
            return reading.with(files, &lookup);
        };
        for text in own.config.preset.layers(sizing) {
            reading.text(&text, &|_| Place::Preset(name));
        }
        let mut reading = reading.with(files, &lookup);
        preset::disable_routing_plugin(&mut reading, Place::Preset(name));
        reading
    }

    /// Where the value of a key came from.
    pub fn place(&self, key: &str) -> Place {
        self.places.get(key).and_then(|places| places.last()).cloned().unwrap_or(Place::Default)
    }

    /// Notes a lower layer that has contributed to a value.
    pub(crate) fn add_place_below(&mut self, key: &'static str, place: Place) {
        self.places.entry(key).or_default().insert(0, place);
    }

    /// Notes a problem with a key, at the place of its value.
    pub(crate) fn complain(&mut self, key: &str, text: impl Into<String>) {
        self.problems.push(Problem { place: self.place(key), key: key.into(), text: text.into() });
    }

    fn with(mut self, files: &[File], lookup: impl Fn(&str) -> Option<OsString>) -> Self {
        for file in files {
            self.text(&file.text, &|at| file.place(at));
        }
        for key in KEYS {
            if let Some(table) = self.tables.remove(key.path)
                && let Err(error) = (key.set)(&mut self.config, Input::Toml(&table.into()))
            {
                self.complain(key.path, error.to_string());
            }
        }
        self.environment(lookup);
        super::cluster::keep_clients_without_quorum(&mut self);
        self
    }

    /// `place_of` takes an offset into the text.
    fn text(&mut self, text: &str, place_of: &dyn Fn(usize) -> Place) {
        match Document::parse(text) {
            Ok(document) => self.table(place_of, document.as_table(), ""),
            Err(error) => {
                let at = error.span().map_or(0, |span| span.start);
                let mut text = format!("is not valid TOML: {}", error.message().replace('\n', "; "));
                if error.message().starts_with("duplicate key") {
                    text += "; an earlier line has this key or section already, so make your change there";
                }
                self.problems.push(Problem { place: place_of(at), key: String::new(), text });
            }
        }
    }

    fn environment(&mut self, lookup: impl Fn(&str) -> Option<OsString>) {
        for key in KEYS {
            let Some(name) = key.env else { continue };
            let Some(value) = lookup(name) else { continue };
            // `NAME=` is how a compose file or a unit unsets a variable.
            if value.is_empty() {
                continue;
            }
            self.places.insert(key.path, vec![Place::Env(name)]);
            let result = match value.to_str() {
                Some(text) => (key.set)(&mut self.config, Input::Text(text)),
                None => Err(ValueError::NotUtf8),
            };
            if let Err(error) = result {
                self.complain(key.path, error.to_string());
            }
        }
        super::http_groups::read_environment(self, &lookup);
        api_tokens::read_environment(self, lookup);
    }

    fn table(&mut self, place_of: &dyn Fn(usize) -> Place, table: &dyn TableLike, above: &str) {
        for (name, item) in table.iter() {
            let path = if above.is_empty() { name.to_owned() } else { format!("{above}.{name}") };
            let key_at = table.key(name).and_then(|key| key.span());
            let at = key_at.or_else(|| item.span()).map_or(0, |span| span.start);
            let place = place_of(at);
            let mut problem = |text: String| {
                self.problems.push(Problem { place: place.clone(), key: path.clone(), text });
            };
            let section = item.as_table().filter(|_| keys::TABLES.contains(&path.as_str()));
            let inline = section.map(|table| Item::Value(table.clone().into_inline_table().into()));
            match (keys::find(&path), inline.as_ref().unwrap_or(item)) {
                (Some(key), Item::Value(Value::InlineTable(entries))) if keys::TABLES.contains(&key.path) => {
                    merge(key.path, self.tables.entry(key.path).or_default(), entries);
                    self.places.entry(key.path).or_default().push(place);
                }
                (Some(key), Item::Value(value)) => {
                    if let Err(error) = (key.set)(&mut self.config, Input::Toml(value)) {
                        problem(error.to_string());
                    }
                    self.places.insert(key.path, vec![place]);
                }
                (Some(key), _) if keys::TABLES.contains(&key.path) => {
                    problem("expects a section in single brackets; see configs/ciqadamq.toml".into());
                }
                (Some(_), _) => problem("expects a value, found a section; write `key = value`".into()),
                (None, _) if keys::is_section(&path) => match item.as_table_like() {
                    Some(inner) => self.table(place_of, inner, &path),
                    None => problem(format!("is a section; write `[{path}]` and its keys below")),
                },
                (None, item) => problem(unknown(&path, item)),
            }
        }
    }
}

/// Overrides the entries of a table key by key, so that a layer can change one setting of a group or a token. The value
/// `false` removes such an entry.
fn merge(path: &str, lower: &mut InlineTable, higher: &InlineTable) {
    let has_sections = [HTTP_GROUPS, api_tokens::KEY].contains(&path);
    for (name, value) in higher {
        match (lower.get_mut(name), value) {
            (Some(Value::InlineTable(entry)), Value::InlineTable(changes)) if has_sections => {
                api_tokens::drop_needless_pattern(entry, changes);
                for (key, value) in changes {
                    entry.insert(key, value.clone());
                }
            }
            (_, Value::Boolean(is_kept)) if has_sections && !is_kept.value() => {
                lower.remove(name);
            }
            _ => {
                lower.insert(name, value.clone());
            }
        }
    }
}

/// Our key for a key or a group of keys about logins in `rabbitmq.conf`.
fn counterpart(path: &str) -> Option<&'static str> {
    Some(match path {
        "auth_http.request_timeout" | "auth_http.connection_timeout" => "`auth_http.timeout_secs`, in seconds",
        "auth_http.ssl_options" => "`auth_http.ca_file`",
        "auth_backends" => "`auth_http.backends`",
        "auth_cache" => "`auth_http.login_cache_ttl_secs`, in seconds",
        "anonymous_login_user" | "mqtt.allow_anonymous" | "mqtt.default_user" => "`auth.anonymous_user`",
        _ => return None,
    })
}

fn unknown(path: &str, item: &Item) -> String {
    if let Some(ours) = counterpart(path) {
        return format!("is a setting of RabbitMQ; use {ours}");
    }
    let what = match item {
        Item::Table(_) | Item::ArrayOfTables(_) | Item::Value(Value::InlineTable(_)) => "section",
        _ => "key",
    };
    match keys::nearest(path) {
        Some(near) if what == "key" => format!("unknown key; did you mean `{near}`?"),
        _ => match nearest_section(path) {
            Some(near) if what == "section" => format!("unknown section; did you mean `[{near}]`?"),
            _ => format!("unknown {what}; remove it, or see configs/ciqadamq.toml for all keys"),
        },
    }
}

fn nearest_section(path: &str) -> Option<&'static str> {
    let sections = KEYS.iter().filter_map(|key| key.path.rsplit_once('.').map(|(section, _)| section));
    let sections = sections.chain(keys::TABLES.iter().copied());
    let (distance, near) = sections.map(|section| (strsim::damerau_levenshtein(path, section), section)).min()?;
    (distance <= 2 && distance < path.len()).then_some(near)
}

impl File {
    fn place(&self, at: usize) -> Place {
        let before = &self.text.as_bytes()[..at.min(self.text.len())];
        let line_start = before.iter().rposition(|b| *b == b'\n').map_or(0, |i| i + 1);
        Place::File {
            path: self.path.clone(),
            line: before.iter().filter(|b| **b == b'\n').count() + 1,
            column: String::from_utf8_lossy(&before[line_start..]).chars().count() + 1,
        }
    }
}
