//! Settings with which the users' messages never reach the backend.

use ciqadamq_core::filters_overlap;

use super::Risk;
use crate::Config;
use crate::settings::{filter_of, has_acl};

pub(super) fn risks(config: &Config) -> Vec<Risk> {
    if !has_acl(config) {
        return Vec::new();
    }
    let allowed: Vec<_> = config.acl.publish_topics.iter().map(|topic| filter_of(topic)).collect();
    // The broker itself publishes the topics that start with `$`.
    let is_unreachable =
        |filter: &&String| !filter.starts_with('$') && !allowed.iter().any(|topic| filters_overlap(topic, filter));
    let mut risks = Vec::new();
    for (name, group) in &config.http_groups {
        if let Some(filter) = group.filters.iter().find(is_unreachable) {
            let text = format!(
                "no user may publish to {filter:?}, so the ACL denies the messages for it; add the topic to \
                 acl.publish_topics, or accept this if only your backend publishes there"
            );
            risks.push(Risk::new(format!("http_groups.{name}.filters"), text));
        }
    }
    risks
}
