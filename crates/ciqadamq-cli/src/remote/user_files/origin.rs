//! The part of an import's report that concerns a file of Mosquitto or EMQX.

use std::collections::BTreeMap;

use ciqadamq_backup::user_file::{Origin, Row};
use serde_json::{Value, json};

use super::list;

const USERIDS: &str = "The file has no userids, so a new user's userid is its user name. Existing users keep theirs.";
const TOPIC_RULES: &str = "Topic rules were not imported. The built-in ACL allows each user the topics +/USERID/#. \
                           With acl.enabled = false, every user has every topic, unless rmqtt-acl has rules. \
                           See docs/migrate-mosquitto-emqx.md.";

pub(super) struct Report {
    origin: Origin,
    /// The userids of the new users whose names are not valid userids.
    derived: BTreeMap<String, String>,
    has_superusers: bool,
}

impl Report {
    pub(super) fn new(origin: Origin, rows: &[(String, Row)], has_superusers: bool) -> Self {
        let userids = rows.iter().filter_map(|(_, row)| Some((row.username.to_string(), row.userid()?.to_string())));
        Self { origin, derived: userids.filter(|(name, userid)| name != userid).collect(), has_superusers }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "broker": self.origin.source.name(),
            "notes": [USERIDS, TOPIC_RULES],
            "derived_userids": self.derived,
            "superusers_in_file": self.origin.superusers,
            "superusers_imported": self.has_superusers,
            "left_out": self.origin.left_out,
        })
    }

    pub(super) fn to_text(&self) -> String {
        let derived: Vec<_> = self.derived.iter().map(|(name, userid)| format!("{name}: {userid}")).collect();
        let superusers: Vec<_> = self.origin.superusers.iter().map(ToString::to_string).collect();
        let superusers_title = match self.has_superusers {
            true => "These users are superusers, and bypass the ACL:",
            false => "These superusers of the file did not get that right; --superusers grants it:",
        };
        let sections = [
            ("These names are not valid as userids, and get another:", &derived),
            (superusers_title, &superusers),
            ("Not imported:", &self.origin.left_out),
        ];
        let sections = sections.into_iter().filter(|(_, lines)| !lines.is_empty());
        let sections: String = sections.flat_map(|(title, lines)| ["\n".into(), title.into(), list(lines)]).collect();
        format!("\nRead as a file of {}.\n{TOPIC_RULES}\n{USERIDS}{sections}", self.origin.source.name())
    }
}
