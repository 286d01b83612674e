//! Describes the recent warnings, refusals and losses of all nodes.

use std::cmp::Reverse;

use ciqadamq_core::{excerpt, shell_word};
use ciqadamq_session_state::{DiscardCause, HolderKind, QueueHolder};

use super::Facts;
use super::findings::{Finding, Kind};
use super::limits::filler_of_store;
use super::members::of_failure_codes;
use super::store::{FIND_SESSIONS, SESSIONS};
use super::words::{ADD_CONSUMERS, CHECK_SENDER, SERVE_LARGEST, duration, percent, place, protection, times};
use crate::base::limits::discards::{FAILURE_CODE, NO_BACKEND, NO_SUBSCRIBER};
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incident, Severity};
use crate::base::limits::{NEAR_LIMIT, count_messages};

/// The causes of the losses that a protected queue does not have.
const OF_NEGLECT: [DiscardCause; 4] =
    [DiscardCause::GroupEnded, DiscardCause::Ended, DiscardCause::Expired, DiscardCause::Abandoned];

/// The state knows when a message expires, but not why.
const OWN_EXPIRY: &str = "No setting keeps a message beyond the Message Expiry Interval that its publisher has set.";

/// Adds up the nodes' incidents. The most serious come first.
pub(super) fn merge(mut all: Vec<Incident>, others: impl Iterator<Item = Incident>) -> Vec<Incident> {
    for other in others {
        match all.iter_mut().find(|known| known.is_about(other.severity, &other.holder, &other.reason)) {
            Some(known) => {
                known.count += other.count;
                if other.age_secs < known.age_secs {
                    known.age_secs = other.age_secs;
                    known.limit = other.limit;
                }
            }
            None => all.push(other),
        }
    }
    all.sort_by_key(|incident| Reverse(incident.severity.rank()));
    all
}

pub(super) fn recent(facts: &Facts<'_>) -> Vec<Finding> {
    let finding_of = |incident: &Incident| match incident.reason.as_str() {
        NO_BACKEND if is_dismissed(facts, incident) => None,
        NO_SUBSCRIBER => of_unread_topic(facts, incident),
        FAILURE_CODE => Some(of_failure_codes(incident)),
        _ => Some(describe(facts, incident)),
    };
    facts.incidents.iter().filter_map(finding_of).collect()
}

/// `None` once the backend gets the topic of the latest such message.
fn of_unread_topic(facts: &Facts<'_>, Incident { holder, limit, count, age_secs, .. }: &Incident) -> Option<Finding> {
    if facts.state.reaches_backend(&limit.known_name, "") {
        return None;
    }
    let topic = excerpt(&limit.known_name);
    let fact = format!(
        "The backend had not subscribed to the topic {topic} of acl.publish_topics, so it missed {} at QoS 1 or 2, the last {} \
         ago.",
        count_messages(*count),
        duration(*age_secs),
    );
    let step = format!(
        "If the app uses the wrong topic, correct it. Otherwise run `ciqadamq groups declare {}`, and start workers for \
         that group. If nobody needs these messages, publish them at QoS 0.",
        shell_word(&format!("workers/{}", holder.name)),
    );
    Some(Finding::new(Kind::NoSubscriber, holder, fact, &step))
}

/// Whether messages have missed an ended group that the operator has deleted since, and that nothing has replaced.
fn is_dismissed(facts: &Facts<'_>, incident: &Incident) -> bool {
    let Some(missed) = incident.holder.group_key() else { return false };
    let groups = facts.state.backend_queues().filter_map(|queue| match queue.holder {
        QueueHolder::Group(key) => Some(key),
        _ => None,
    });
    groups.chain(facts.state.ended_groups()).all(|group| group.filter != missed.filter)
}

fn describe(facts: &Facts<'_>, incident: &Incident) -> Finding {
    let Incident { holder, reason, limit, .. } = incident;
    let about = limit.queue.as_ref().unwrap_or(holder);
    let (kind, fact) = fact_of(incident);
    let new = |about: &Holder, step: &str| Finding::new(kind, about, fact, step);
    let is_of_neglect = reason == NO_BACKEND || OF_NEGLECT.iter().any(|cause| cause.as_str() == reason);
    let protection = || protection(facts.state, about);
    let finding = if reason == DiscardCause::InputQuota.as_str() {
        new(about, CHECK_SENDER).of_one_user()
    } else if reason == DiscardCause::SessionsFull.as_str() {
        new(about, FIND_SESSIONS).with_own_cause(SESSIONS)
    } else if about.is(HolderKind::User) {
        new(about, "Check what the user has subscribed, declared or delayed.").with_own_cause(reason).of_one_user()
    } else if *about == Holder::store() {
        new(&filler_of_store(facts), SERVE_LARGEST)
    } else if about.is_bridge() {
        new(about, "Read the nodes' logs, which name the messages.")
    } else if about.is(HolderKind::Session) {
        new(about, "Check that the client runs and keeps up.").advising(protection())
    } else if is_of_neglect {
        new(about, "Check that its consumers run.").advising(protection()).advising(dismissal(facts, about))
    } else if limit.text.is_some() {
        new(about, ADD_CONSUMERS)
    } else {
        new(about, "Check its settings and consumers.")
    };
    let finding = finding.advising((reason == DiscardCause::Expired.as_str()).then_some(OWN_EXPIRY));
    let setting = limit.setting.as_deref();
    if limit.text.is_some() { finding.raised_by(setting) } else { finding.influenced_by(setting) }
}

/// How to stop the reports about a group that has ended. `None` for any other holder.
fn dismissal(facts: &Facts<'_>, holder: &Holder) -> Option<&'static str> {
    let has_ended = facts.state.ended_groups().contains(&holder.group_key()?);
    has_ended.then_some("If no backend needs these messages, `ciqadamq groups delete` stops counting them.")
}

fn fact_of(Incident { severity, holder, reason, limit, count, age_secs }: &Incident) -> (Kind, String) {
    let name = excerpt(&limit.known_name);
    let subject = if holder.is_bridge() { format!("The {name}") } else { format!("The {} {name}", holder.kind) };
    let subject = subject.trim_end();
    let at = limit.text.as_ref().map_or_else(|| format!("({reason})"), |text| format!("at {text}"));
    let at = format!("{at}{}", place(limit.queue.as_ref()));
    let ago = duration(*age_secs);
    let messages = count_messages(*count);
    match severity {
        Severity::Warning => {
            let text = limit.text.as_deref().unwrap_or_default();
            (Kind::NearLimit, format!("{subject} has used over {} of {text}.", percent(NEAR_LIMIT)))
        }
        Severity::Loss if reason == NO_BACKEND => {
            let fact = format!("{subject} had ended, so {messages} reached no backend, the last {ago} ago.");
            (Kind::Discarded, fact)
        }
        Severity::Loss if reason == DiscardCause::GroupEnded.as_str() => {
            (Kind::Discarded, format!("{subject} ended with its last worker {ago} ago, and discarded {messages}."))
        }
        Severity::Loss => (Kind::Discarded, format!("{subject} has discarded {messages} {at}, the last {ago} ago.")),
        Severity::Refusal if reason == DiscardCause::SessionsFull.as_str() => {
            let fact =
                format!("{subject} has refused a new session or subscription {} {at}, last {ago} ago.", times(*count));
            (Kind::Refused, fact)
        }
        Severity::Refusal => {
            let verb = if holder.is(HolderKind::User) { "was refused" } else { "has refused messages" };
            (Kind::Refused, format!("{subject} {verb} {} {at}, last {ago} ago.", times(*count)))
        }
    }
}
