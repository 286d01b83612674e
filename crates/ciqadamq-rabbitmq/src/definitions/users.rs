//! Groups the rows of a definitions document by user.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::Document;
use crate::fields::{Fields, Input};
use crate::password::{MD5, Password, SHA256, read_password};

/// The rows that name a user, sorted by that name. A row takes 64 bytes here, whatever its length.
pub(crate) struct Users<'a> {
    rows: Vec<(Cow<'a, str>, Fields<'a>)>,
    vhost: &'a str,
    default_algorithm: &'static str,
}

/// All that a document says about one user.
#[derive(Default)]
pub(crate) struct Rows<'a> {
    /// `None` if only permissions name the user.
    pub(crate) user: Option<(Fields<'a>, Password)>,
    pub(crate) resources: Option<Fields<'a>>,
    pub(crate) topics: Vec<Fields<'a>>,
    /// The other virtual hosts in which the user has permissions.
    pub(crate) other_vhosts: BTreeSet<Cow<'a, str>>,
}

impl<'a> Users<'a> {
    pub(crate) fn read(document: &Document<'a>, vhost: &'a str) -> Input<Self> {
        let mut rows = Vec::new();
        for row in document.rows("users") {
            rows.push((row.text("name")?, row));
        }
        for row in document.rows("permissions") {
            rows.push((row.text("user")?, row));
        }
        for row in document.rows("topic_permissions") {
            if row.text("vhost")? == vhost {
                rows.push((row.text("user")?, row));
            }
        }
        // The sort is stable, so a user's rows keep their order.
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(Self { rows, vhost, default_algorithm: default_algorithm(document) })
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.rows.binary_search_by(|(own, _)| (**own).cmp(name)).is_ok()
    }

    /// The users by name, with their rows in the virtual host.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Input<(&str, Rows<'a>)>> {
        self.rows.chunk_by(|(a, _), (b, _)| a == b).map(|own| Ok((&*own[0].0, self.combine(own)?)))
    }

    /// Contradicting rows are an error, because a guess might grant too much.
    fn combine(&self, own: &[(Cow<'a, str>, Fields<'a>)]) -> Input<Rows<'a>> {
        let agrees = |row: Fields<'a>, earlier: Option<Fields<'a>>, key: &str| match earlier {
            Some(earlier) if !earlier.equals(row) => {
                Err(row.error(key, "an earlier row for this user differs; remove one"))
            }
            _ => Ok(()),
        };
        let mut rows = Rows::default();
        let mut by_exchange = BTreeMap::new();
        for &(_, row) in own {
            match row.list() {
                Some("users") => {
                    let earlier = rows.user.replace((row, read_password(row, self.default_algorithm)?));
                    agrees(row, earlier.map(|(row, _)| row), "name")?;
                }
                Some("permissions") => match row.text("vhost")? {
                    vhost if vhost == self.vhost => agrees(row, rows.resources.replace(row), "user")?,
                    other => drop(rows.other_vhosts.insert(other)),
                },
                _ => {
                    agrees(row, by_exchange.insert(row.text("exchange")?, row), "user")?;
                    rows.topics.push(row);
                }
            }
        }
        Ok(rows)
    }
}

impl<'a> Rows<'a> {
    /// One of the user's permission rows.
    pub(crate) fn any_permission(&self) -> Option<Fields<'a>> {
        self.resources.or(self.topics.first().copied())
    }
}

fn default_algorithm(document: &Document<'_>) -> &'static str {
    let mut version = document.version.split('.').map(str::parse::<u32>);
    if matches!((version.next(), version.next()), (Some(Ok(3)), Some(Ok(0..=5)))) { MD5 } else { SHA256 }
}
