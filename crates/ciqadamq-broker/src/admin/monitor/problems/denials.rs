//! Finds an app that publishes to a forbidden topic. MQTT 3 cannot tell its clients, so their messages vanish.

use std::collections::BTreeMap;

use super::Facts;
use super::devices::many;
use super::findings::{Finding, Kind};
use crate::base::limits::holder::Holder;

/// One user alone raises no alarm, and chooses no text of it.
const USERIDS_MIN: usize = 2;

pub(super) fn of_most_userids(facts: &Facts<'_>) -> Vec<Finding> {
    let topics = facts.publishers.denied_topics();
    let denied = topics.len();
    let userids = facts.publishers.userids();
    // Without any allowed message, the app itself is at fault, however few of the users are awake.
    let sessions = if facts.publishers.has_allowed_any() { facts.state.session_count() } else { 0 };
    if !are_most(denied, userids, sessions) {
        return Vec::new();
    }
    let counted = if facts.publishers.is_full() { "sampled userids" } else { "userids" };
    let place = match common_topic(&topics) {
        Some(topic) => format!("mostly on the topic {topic:?}"),
        None => "on various topics".into(),
    };
    let fact = format!(
        "The ACL has denied messages of {denied} of the {userids} {counted} that published in the last five minutes, \
         {place}."
    );
    let step = "Make the app publish to a topic of acl.publish_topics, such as chatsync/{userid}. Or add its topic to \
                that key and to the backend's filters, beside the values that `ciqadamq check-config --print` shows, \
                and restart the nodes one at a time. The audit event `publish_refused` gives the reason of a denial. \
                If that is `response_topic`, make the app name one of its user's own topics as the Response Topic.";
    vec![Finding::new(Kind::DeniedPublishes, &Holder::acl(), fact, step)]
}

/// At a quiet hour, a few faulty devices may be the only ones that publish. So the number must also suit the site.
fn are_most(denied: usize, userids: usize, sessions: usize) -> bool {
    2 * denied > userids && denied >= (sessions / 5).clamp(USERIDS_MIN, many(sessions))
}

/// The leading levels that most of the topics share. Further levels, which may name a person or a room, become `#`.
fn common_topic(topics: &[&str]) -> Option<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for topic in topics {
        for (position, _) in topic.match_indices('/') {
            *counts.entry((position, false, &topic[..position])).or_default() += 1;
        }
        *counts.entry((topic.len(), true, *topic)).or_default() += 1;
    }
    let ((_, is_whole, start), _) = counts.into_iter().rfind(|(_, count)| 2 * count > topics.len())?;
    Some(if is_whole { start.into() } else { format!("{start}/#") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_users_of_a_trial_are_most_but_one_user_or_a_few_of_many_are_not() {
        assert!(are_most(2, 2, 0) && are_most(2, 3, 14) && are_most(10, 19, 2000) && are_most(501, 1000, 5_000_000));
        assert!(!are_most(1, 1, 0) && !are_most(2, 4, 4) && !are_most(3, 3, 20) && !are_most(400, 1000, 1000));
    }

    #[test]
    fn only_what_most_userids_share_is_named() {
        assert_eq!(common_topic(&["chatsync", "private", "chatsync"]).unwrap(), "chatsync");
        assert_eq!(common_topic(&["chat/m/ann", "chat/m/bob"]).unwrap(), "chat/m/#");
        assert_eq!(common_topic(&["chatsync", "private"]), None);
    }
}
