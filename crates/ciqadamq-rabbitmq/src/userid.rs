//! Finds a user's userid in its topic read regex.
//!
//! The userid gives a RabbitMQ user no topics. It only says which logins may take over each other's Client Identifiers.

use std::collections::BTreeSet;

use ciqadamq_core::{InvalidName, Pattern, Profile, UserId};
use sha2::{Digest as _, Sha256};

/// A regex with more words is not examined.
const WORDS_MAX: usize = 32;
/// A topic level that no regex is expected to name.
const OTHER: &str = "zqzq";

/// The userid of a user whose regex names none.
pub(crate) fn own(username: &str) -> Result<UserId, InvalidName> {
    UserId::new(&format!("rmq-{:.32x}", Sha256::digest(username)))
}

/// Whether the read regex has the userid as a word, or allows everything.
pub(crate) fn fits(userid: &UserId, profile: &Profile) -> bool {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-';
    let regex = profile.read_regex();
    regex == ".*" || regex.split(is_separator).any(|word| word == userid.as_str())
}

/// The only userid that `pattern` finds in the text of the regex. Without a pattern, the only word that the regex allows
/// as the second topic level.
pub(crate) fn find(username: &str, profile: &Profile, pattern: Option<&Pattern>) -> Option<UserId> {
    let regex = Pattern::fill(profile.read_regex(), &[("{username}", username)]);
    let text = regex.replace(r"\-", "-").replace(r"\_", "_");
    let found: BTreeSet<&str> = match pattern {
        Some(pattern) => pattern.captures(&text).collect(),
        None => second_levels(&Pattern::new(&regex).ok()?, &words(&text), username),
    };
    UserId::new(found.first().filter(|_| found.len() == 1)?).ok()
}

/// The words that the regex allows specifically as the second topic level. It tests sample topics, so the result does
/// not depend on how the regex is spelled.
fn second_levels<'a>(regex: &Pattern, words: &BTreeSet<&'a str>, username: &str) -> BTreeSet<&'a str> {
    let allows = |first: &str, second: &str| regex.is_match(&format!("{first}.{second}.{OTHER}"));
    let opens = |first: &str, word: &str| allows(first, word) && !allows(first, OTHER);
    let is_userid = |word: &&str| {
        if opens(OTHER, word) {
            // An unanchored `fanout.*` matches at every level, so such a word counts only if it looks like a userid.
            return !allows(word, OTHER) || looks_like_id(word, username);
        }
        looks_like_id(word, username) && words.iter().any(|first| opens(first, word))
    };
    if words.len() > WORDS_MAX { BTreeSet::new() } else { words.iter().copied().filter(is_userid).collect() }
}

/// Whether a word is probably a userid: it is the username, or it has a digit and is not a version. This rules out the
/// second levels of `news.sport` and `api.v2`.
fn looks_like_id(word: &str, username: &str) -> bool {
    let is_version = word.strip_prefix('v').is_some_and(|number| number.parse::<u8>().is_ok());
    word == username || (word.contains(|c: char| c.is_ascii_digit()) && !is_version)
}

/// The runs of userid characters outside escapes, classes and braces.
fn words(regex: &str) -> BTreeSet<&str> {
    let (mut words, mut rest) = (BTreeSet::new(), regex);
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            '[' => rest.find(']').unwrap_or(1),
            '{' => rest.find('}').unwrap_or(1),
            _ if is_word(first) => {
                let length = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
                words.insert(&rest[..length]);
                length
            }
            _ => first.len_utf8(),
        };
        rest = &rest[length..];
    }
    words
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::{MQTT_EXCHANGE, TopicPermissions};

    use super::*;

    fn found(read: &str, pattern: Option<&str>) -> Option<String> {
        let row = TopicPermissions { exchange: MQTT_EXCHANGE.into(), write: String::new(), read: read.into() };
        let pattern = pattern.map(|regex| Pattern::with_one_group(regex).unwrap());
        find("a-7", &Profile { topics: vec![row], ..Profile::default() }, pattern.as_ref()).map(String::from)
    }

    #[test]
    fn the_spelling_of_a_regex_does_not_matter() {
        for read in [
            r"^[^.]+\.a-7(\..*)?$",
            r"\A(?:\w+|\*)[.]a\-7(?:[.].+)?\z|^fanout\.all$",
            r"^(chat|update)\.\Qa-7\E\.|^news\.sport\.",
            r".*\.{username}\..*|fanout.*",
            r"^[a-z*]{1,20}.a-7\b",
            r".*a-7.*",
        ] {
            assert_eq!(found(read, None).as_deref(), Some("a-7"), "{read}");
        }
    }

    #[test]
    fn an_ambiguous_regex_names_no_userid() {
        for read in ["", ".*", r"^[^.]+\.(a1|b2)\.", r"^sensors\.eu\.", r"^api\.v2\.", r"^[^.]+\.{client_id}\."] {
            assert_eq!(found(read, None), None, "{read}");
        }
    }

    #[test]
    fn a_pattern_must_find_exactly_one_userid() {
        assert_eq!(found(r"^a\.b\.u17\.|^u17$", Some(r"(u\d+)")).as_deref(), Some("u17"));
        assert_eq!(found(r"^a\.b\.(u17|u18)\.", Some(r"(u\d+)")), None);
    }
}
