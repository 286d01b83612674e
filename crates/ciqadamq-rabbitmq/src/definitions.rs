//! Groups the rows of a definitions document by user.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::fields::{Fields, Input};
use crate::password::{MD5, Password, SHA256, read_password};

/// All that a document says about one user.
#[derive(Default)]
pub(crate) struct Rows<'a> {
    /// `None` if only permissions name the user.
    pub(crate) user: Option<(Fields<'a>, Password)>,
    pub(crate) resources: Option<Fields<'a>>,
    pub(crate) topics: Vec<Fields<'a>>,
    /// The other virtual hosts in which the user has permissions.
    pub(crate) other_vhosts: BTreeSet<&'a str>,
}

/// The users by name, with their rows in `vhost`. Contradicting rows are an error, because a guess might grant too much.
pub(crate) fn by_user<'a>(document: &'a Value, vhost: &str) -> Input<BTreeMap<&'a str, Rows<'a>>> {
    let (top, mut users) = (Fields::new(document), BTreeMap::<_, Rows>::new());
    let algorithm = default_algorithm(document);
    let agrees = |row: Fields, earlier: Option<Fields>, key: &str| match earlier {
        Some(earlier) if earlier.value != row.value => {
            Err(row.error(key, "an earlier row for this user differs; remove one"))
        }
        _ => Ok(()),
    };
    for row in top.rows("users")? {
        let earlier = users.entry(row.text("name")?).or_default().user.replace((row, read_password(row, algorithm)?));
        agrees(row, earlier.map(|(row, _)| row), "name")?;
    }
    for row in top.rows("permissions")? {
        let rows = users.entry(row.text("user")?).or_default();
        if row.text("vhost")? == vhost {
            agrees(row, rows.resources.replace(row), "user")?;
        } else {
            rows.other_vhosts.insert(row.text("vhost")?);
        }
    }
    for row in top.rows("topic_permissions")? {
        if row.text("vhost")? == vhost {
            let topics = &mut users.entry(row.text("user")?).or_default().topics;
            agrees(row, topics.iter().copied().find(|known| known.value["exchange"] == row.value["exchange"]), "user")?;
            topics.push(row);
        }
    }
    Ok(users)
}

impl<'a> Rows<'a> {
    /// One of the user's permission rows.
    pub(crate) fn any_permission(&self) -> Option<Fields<'a>> {
        self.resources.or(self.topics.first().copied())
    }
}

/// Whether RabbitMQ 3 has exported the document.
pub(crate) fn is_version_3(document: &Value) -> bool {
    document["rabbit_version"].as_str().is_some_and(|version| version.starts_with("3."))
}

fn default_algorithm(document: &Value) -> &'static str {
    let mut version = document["rabbit_version"].as_str().unwrap_or_default().split('.').map(str::parse::<u32>);
    if matches!((version.next(), version.next()), (Some(Ok(3)), Some(Ok(0..=5)))) { MD5 } else { SHA256 }
}
