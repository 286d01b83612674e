//! A definitions document. Its rows stay in its text, and are read one at a time.

mod users;

use std::collections::BTreeMap;

use ciqadamq_api::json::{Json, Kind};

pub(crate) use self::users::{Rows, Users};
use crate::fields::{Fields, Input, InputError};

/// The lists whose rows may omit their virtual host, as the export of a single virtual host does.
const VHOST_LISTS: [&str; 5] = ["policies", "parameters", "exchanges", "queues", "bindings"];
const OTHER_LISTS: [&str; 5] = ["users", "vhosts", "permissions", "topic_permissions", "global_parameters"];

/// A document whose lists hold only objects.
pub(crate) struct Document<'a> {
    lists: BTreeMap<&'static str, Json<'a>>,
    /// The version of RabbitMQ that has exported it, or an empty string.
    version: String,
    /// The number of rows in all lists.
    pub(crate) row_count: usize,
}

impl<'a> Document<'a> {
    pub(crate) fn parse(text: &'a str) -> Input<Self> {
        let top = Fields::parse(text)?;
        let mut document = Self { lists: BTreeMap::new(), version: String::new(), row_count: 0 };
        for (key, value) in top.json.fields().into_iter().flatten() {
            if let Some(list) = VHOST_LISTS.into_iter().chain(OTHER_LISTS).find(|list| *list == key) {
                document.lists.insert(list, value);
            } else if key == "rabbit_version" {
                document.version = value.as_str().unwrap_or_default().into();
            }
        }
        for (list, value) in &document.lists {
            if !matches!(value.kind(), Kind::Array | Kind::Null) {
                return Err(top.error(list, "must be a list"));
            }
            document.row_count += document.check_rows(list)?;
        }
        Ok(document)
    }

    /// The rows of a list. A missing list is empty.
    pub(crate) fn rows(&self, list: &'static str) -> impl Iterator<Item = Fields<'a>> + use<'a> {
        let items = self.lists.get(list).and_then(|value| value.items()).into_iter().flatten();
        items.enumerate().map(move |(index, json)| Fields::row(json, list, index))
    }

    /// The rows of `vhost`, and those that name no virtual host.
    pub(crate) fn rows_of(&self, list: &'static str, vhost: &str) -> impl Iterator<Item = Fields<'a>> {
        self.rows(list).filter(move |row| row.get("vhost").as_str().is_none_or(|own| own == vhost))
    }

    /// Whether RabbitMQ 3 has exported the document.
    pub(crate) fn is_version_3(&self) -> bool {
        self.version.starts_with("3.")
    }

    /// Returns their number.
    fn check_rows(&self, list: &'static str) -> Input<usize> {
        let mut count = 0;
        for row in self.rows(list) {
            if row.json.kind() != Kind::Object {
                return Err(InputError(format!("{list}[{count}]: must be an object")));
            }
            if VHOST_LISTS.contains(&list) {
                row.optional_text("vhost")?;
            }
            count += 1;
        }
        Ok(count)
    }
}
