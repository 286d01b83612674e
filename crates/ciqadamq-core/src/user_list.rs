//! The list of users with which the backend sends one message to the topic of each of them.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::UserId;

/// The MQTT 5 User Property and the AMQP header that hold a list.
pub const USERIDS_PROPERTY: &str = "x-userids";

/// The level of a topic, or the word of a routing key, that stands for each userid of a list.
pub const USERID_LEVEL: &str = "{userid}";

/// The most users in one list.
pub const LISTED_USERS_MAX: usize = 1000;

/// Distinct userids, in the order in which they were first named. It may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserList(Vec<UserId>);

/// Why a message with a list is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{}", self.as_str())]
pub enum ListFault {
    /// The entry at this position, from 0, is not a valid userid.
    InvalidUserid(usize),
    /// The list has more than [`LISTED_USERS_MAX`] users.
    TooLong,
    /// The topic or the routing key does not have exactly one [`USERID_LEVEL`].
    NoLevel,
    /// A user's topic or routing key would be too long.
    TopicTooLong,
    /// The message has too many User Properties, so a part of the list may be lost.
    TooManyProperties,
    /// The message is to be retained.
    Retained,
    /// The message is to be delayed.
    Delayed,
    /// The cluster version in force has no lists.
    OldCluster,
}

impl UserList {
    /// Checks userids, and leaves out repeated ones.
    pub fn new<'a>(userids: impl IntoIterator<Item = &'a str>) -> Result<Self, ListFault> {
        let mut seen = BTreeSet::new();
        let mut list = Vec::new();
        for (position, userid) in userids.into_iter().enumerate().filter(|(_, userid)| seen.insert(*userid)) {
            if list.len() == LISTED_USERS_MAX {
                return Err(ListFault::TooLong);
            }
            list.push(UserId::new(userid).map_err(|_| ListFault::InvalidUserid(position))?);
        }
        Ok(Self(list))
    }

    /// Reads values of [`USERIDS_PROPERTY`]. Spaces around a comma and a surplus comma do no harm.
    pub fn parse<'a>(values: impl IntoIterator<Item = &'a str>) -> Result<Self, ListFault> {
        let entries = values.into_iter().flat_map(|value| value.split(','));
        Self::new(entries.map(str::trim).filter(|entry| !entry.is_empty()))
    }

    /// The users.
    pub fn userids(&self) -> &[UserId] {
        &self.0
    }

    /// The value for [`USERIDS_PROPERTY`]. The longest list fits into one User Property.
    pub fn to_value(&self) -> String {
        self.0.iter().map(UserId::as_str).collect::<Vec<_>>().join(",")
    }
}

impl ListFault {
    /// The reason that the publisher gets.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidUserid(_) => "a userid in the list is not 1 to 64 of the characters A-Z, a-z, 0-9, _ and -",
            Self::TooLong => "a list may name at most 1,000 users",
            Self::NoLevel => "the topic of a message with a list needs exactly one level {userid}",
            Self::TopicTooLong => "a userid in the list makes the topic or the routing key too long",
            Self::TooManyProperties => "a message may have at most 128 User Properties; separate userids by commas",
            Self::Retained => "a message with a list cannot be retained",
            Self::Delayed => "a message with a list cannot be delayed",
            Self::OldCluster => "a list needs cluster version 6; upgrade all nodes, and remove cluster.version_max",
        }
    }
}

/// One user's Topic Name. `None` unless exactly one level of `template` is [`USERID_LEVEL`].
pub fn topic_of_user(template: &str, userid: &str) -> Option<String> {
    replace_level(template, &['/'], userid)
}

/// Like [`topic_of_user`], for a routing key of the MQTT exchange, whose words end at a dot or a slash.
pub fn key_of_user(template: &str, userid: &str) -> Option<String> {
    replace_level(template, &['.', '/'], userid)
}

fn replace_level(template: &str, separators: &[char], userid: &str) -> Option<String> {
    let is_whole_level = |at: &usize| {
        let (before, behind) = (&template[..*at], &template[at + USERID_LEVEL.len()..]);
        (before.is_empty() || before.ends_with(separators)) && (behind.is_empty() || behind.starts_with(separators))
    };
    let mut places = template.match_indices(USERID_LEVEL).map(|(at, _)| at).filter(is_whole_level);
    let at = places.next().filter(|_| places.next().is_none())?;
    Some([&template[..at], userid, &template[at + USERID_LEVEL.len()..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_surplus_commas_and_repeated_userids_are_ignored() {
        let value = |values: &[&str]| UserList::parse(values.iter().copied()).map(|list| list.to_value());
        assert_eq!(value(&["b, a ,", "c,b", ""]), Ok("b,a,c".into()));
        assert_eq!(value(&["a,a", "b c"]), Err(ListFault::InvalidUserid(2)));
    }

    #[test]
    fn only_distinct_users_count_and_the_longest_list_fits_into_one_property() {
        let userids: Vec<_> = (0..=LISTED_USERS_MAX).map(|number| format!("{number:064}")).collect();
        let twice = userids[1..].iter().chain(&userids[1..]).map(String::as_str);
        assert!(UserList::new(twice).is_ok_and(|list| (64_000..=65_535).contains(&list.to_value().len())));
        assert_eq!(UserList::new(userids.iter().map(String::as_str)), Err(ListFault::TooLong));
    }

    #[test]
    fn only_one_whole_level_is_replaced() {
        assert_eq!(topic_of_user("a{userid}/{userid}/b", "u").as_deref(), Some("a{userid}/u/b"));
        assert_eq!(key_of_user("a.{userid}/b", "u").as_deref(), Some("a.u/b"));
        for template in ["a", "a.{userid}", "{userid}/{userid}"] {
            assert_eq!(topic_of_user(template, "u"), None);
        }
    }
}
