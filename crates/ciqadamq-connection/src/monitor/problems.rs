//! The list of current problems. Each function in [`FINDERS`] adds one kind, which has a row in the runbook.

use ciqadamq_core::{OperationError, Problem, Problems, excerpt};
use ciqadamq_session_state::{DiscardCause, HolderKind, Limits, State};

use super::backlogs::Sample;
use super::incidents::{Incident, Severity};
use super::limits::{Limit, count_messages, longest_backend_queue, setting_of, text_of};
use super::{Holder, NEAR_LIMIT};
use crate::access::owners::Owners;
use crate::cluster::surveys::Call;
use crate::connections::Connections;

const PROBLEMS_MAX: usize = 100;
/// A queue without a consumer is reported only when its first message is this old. A client that polls with `basic.get`
/// is not a consumer, but takes a message sooner than this.
const UNSERVED_SECS: u64 = 5;
const OLD_SECS: u64 = 300;
/// The backend's queues are reported once they hold this fraction of the store. The shipped alert uses the same value.
const BACKEND_RATIO: f64 = 0.35;

/// The most urgent kinds come first.
const FINDERS: [fn(&Facts<'_>) -> Vec<Problem>; 7] =
    [unserved_queues, incidents, old_backlogs, filling_store, filling_queues, filling_quotas, many_objects];

struct Facts<'a> {
    state: &'a State,
    limits: &'a Limits,
    sample: &'a Sample,
    /// The names that the operator knows for the senders in `sample`, if the user directory has them.
    sender_names: &'a [Option<String>],
    /// The incidents of all nodes.
    incidents: &'a [Incident],
}

pub(crate) async fn list(connections: &Connections) -> Result<Problems, OperationError> {
    let broker = connections.started()?;
    let replica = broker.replica();
    let (others, unreachable) = connections.surveys().ask_others::<Vec<Incident>>(&Call::Incidents).await;
    let incidents = merge(broker.metrics().discards.incidents.recent(), others.into_iter().flatten());
    let sample = broker.metrics().backlogs.sample(replica).await;
    let sender_names: Vec<_> = sample.senders.iter().map(|sender| username(broker.owners(), &sender.userid)).collect();
    let mut items: Vec<_> = replica.read(|state| {
        let limits = &replica.log.config().limits;
        let facts = Facts { state, limits, sample: &sample, sender_names: &sender_names, incidents: &incidents };
        FINDERS.iter().flat_map(|find| find(&facts)).collect()
    });
    let mut problems = Problems::default();
    problems.omitted = items.len().saturating_sub(PROBLEMS_MAX);
    items.truncate(PROBLEMS_MAX);
    problems.items = items;
    problems.unreachable = unreachable;
    Ok(problems)
}

fn unserved_queues(facts: &Facts<'_>) -> Vec<Problem> {
    let waiting = facts.sample.queues.iter().filter(|queue| queue.oldest_secs >= UNSERVED_SECS);
    let unserved = waiting.filter(|queue| queue.consumers == 0 && !queue.is_delaying);
    unserved
        .map(|queue| {
            let (missing, remedy) = if queue.holder.is(HolderKind::Group) {
                ("connected worker", "Start a worker. If nobody needs the group, delete the sessions of its members.")
            } else {
                ("consumer", "Start a consumer. If nobody needs the queue, delete it.")
            };
            let cause = format!(
                "The {} has no {missing}. It holds {}, the first for {}.",
                label(&queue.holder),
                count_messages(queue.load.messages),
                duration(queue.oldest_secs),
            );
            problem("no_consumer", &queue.holder, cause, remedy.into())
        })
        .collect()
}

fn old_backlogs(facts: &Facts<'_>) -> Vec<Problem> {
    let old = facts.sample.queues.iter().filter(|queue| queue.consumers > 0 && queue.oldest_secs >= OLD_SECS);
    old.map(|queue| {
        let cause = format!(
            "The consumers of the {} are behind. It holds {}, and the first is {} old.",
            label(&queue.holder),
            count_messages(queue.load.messages),
            duration(queue.oldest_secs),
        );
        let remedy = "Check that the consumers acknowledge their messages, or add consumers.";
        problem("old_backlog", &queue.holder, cause, remedy.into())
    })
    .collect()
}

fn incidents(facts: &Facts<'_>) -> Vec<Problem> {
    facts.incidents.iter().map(describe_incident).collect()
}

fn filling_store(facts: &Facts<'_>) -> Vec<Problem> {
    let used = facts.state.charged().ratio(facts.limits);
    let by_backend = facts.state.backend_load().ratio(facts.limits);
    if used < NEAR_LIMIT && by_backend < BACKEND_RATIO {
        return Vec::new();
    }
    let cause = format!(
        "The store is {} full, and the backend's queues hold {} of it.",
        percent(used),
        percent(by_backend.min(used))
    );
    let remedy = format!("Serve or purge the largest queues. {}", raise(setting_of(DiscardCause::StoreFull)));
    vec![problem("near_limit", &Holder::store(), cause, remedy)]
}

fn filling_queues(facts: &Facts<'_>) -> Vec<Problem> {
    let filling = facts.sample.queues.iter().filter(|queue| queue.length_ratio >= NEAR_LIMIT);
    filling
        .map(|queue| {
            let limit = Limit::describe(facts.state, facts.limits, &queue.holder, DiscardCause::LengthLimit);
            let cause = format!(
                "The {} has used {} of {}, at which it refuses messages.",
                label(&queue.holder),
                percent(queue.length_ratio),
                limit.text.unwrap_or_default(),
            );
            let remedy = format!("Start or add consumers. {}", raise(limit.setting.as_deref()));
            problem("near_limit", &queue.holder, cause, remedy)
        })
        .collect()
}

fn filling_quotas(facts: &Facts<'_>) -> Vec<Problem> {
    let longest = facts.sample.senders.first().and_then(|_| longest_backend_queue(facts.state));
    let quota = text_of(facts.state, facts.limits, DiscardCause::InputQuota).unwrap_or_default();
    let senders = facts.sample.senders.iter().zip(facts.sender_names);
    senders
        .map(|(sender, name)| {
            let user = Holder::new(HolderKind::User, &sender.userid);
            let name = name.as_deref().unwrap_or_else(|| user.known_name(facts.state));
            let queue = sender.queue.as_ref().or(longest.as_ref());
            let cause = format!("The user {name} has used {} of {quota}{}.", percent(sender.ratio), place(queue));
            let remedy = format!("Start or add consumers. {}", raise(setting_of(DiscardCause::InputQuota)));
            problem("near_limit", queue.unwrap_or(&user), cause, remedy)
        })
        .collect()
}

fn many_objects(facts: &Facts<'_>) -> Vec<Problem> {
    let near = facts.sample.object_limits.iter().filter(|limit| limit.ratio() >= NEAR_LIMIT);
    near.map(|limit| {
        let objects = limit.name.replace('_', " ");
        let cause = format!("The cluster has {} AMQP {objects}, and allows {}.", limit.used, limit.max);
        let remedy = "Delete those that nobody uses. No setting raises this limit.";
        problem("near_limit", &Holder::store(), cause, remedy.into())
    })
    .collect()
}

fn describe_incident(Incident { severity, holder, reason, limit, count, age_secs }: &Incident) -> Problem {
    let subject = format!("The {} {}", holder.kind, excerpt(&limit.known_name));
    let subject = subject.trim_end();
    let at = limit.text.as_ref().map_or_else(|| format!("({reason})"), |text| format!("at {text}"));
    let at = format!("{at}{}", place(limit.queue.as_ref()));
    let ago = duration(*age_secs);
    let (kind, cause) = match severity {
        Severity::Warning => {
            let text = limit.text.as_deref().unwrap_or_default();
            ("near_limit", format!("{subject} has used over {} of {text}.", percent(NEAR_LIMIT)))
        }
        Severity::Loss => {
            ("discarded", format!("{subject} has discarded {} {at}, the last {ago} ago.", count_messages(*count)))
        }
        Severity::Refusal => {
            let verb = if holder.is(HolderKind::User) { "was refused" } else { "has refused messages" };
            let times = if *count == 1 { "once".into() } else { format!("{count} times") };
            ("refused", format!("{subject} {verb} {times} {at}, last {ago} ago."))
        }
    };
    let about = limit.queue.as_ref().unwrap_or(holder);
    let first_step = if about.is(HolderKind::User) {
        "Check what the user has subscribed, declared or delayed."
    } else if *about == Holder::store() {
        "Serve or purge the largest queues."
    } else if limit.text.is_some() && about.is(HolderKind::Group) {
        "Start or add workers, or run `ciqadamq sessions purge --group`."
    } else if limit.text.is_some() {
        "Start or add consumers, or purge it."
    } else {
        "Check its settings and consumers."
    };
    let second_step = match (&limit.text, limit.setting.as_deref()) {
        (None, Some(setting)) => format!("Also check {setting}."),
        (_, setting) => raise(setting),
    };
    problem(kind, about, cause, format!("{first_step} {second_step}").trim_end().into())
}

/// Adds up the nodes' incidents. The most severe come first.
fn merge(mut all: Vec<Incident>, others: impl Iterator<Item = Incident>) -> Vec<Incident> {
    for other in others {
        match all.iter_mut().find(|known| known.is_about(other.severity, &other.holder, &other.reason)) {
            Some(known) => {
                known.count += other.count;
                known.age_secs = known.age_secs.min(other.age_secs);
            }
            None => all.push(other),
        }
    }
    all.sort_by_key(|incident| std::cmp::Reverse(incident.severity));
    all
}

fn username(owners: &Owners, userid: &str) -> Option<String> {
    Holder::new(HolderKind::User, userid).has_hashed_name().then(|| owners.username_of(userid)).flatten()
}

fn problem(kind: &'static str, holder: &Holder, cause: String, remedy: String) -> Problem {
    let mut problem = Problem::default();
    problem.kind = kind;
    problem.holder.clone_from(&holder.kind);
    problem.name.clone_from(&holder.name);
    problem.cause = cause;
    problem.remedy = remedy;
    problem
}

fn label(holder: &Holder) -> String {
    format!("{} {}", holder.kind, excerpt(&holder.name))
}

fn place(queue: Option<&Holder>) -> String {
    queue.map(|queue| format!(" in the {}", label(queue))).unwrap_or_default()
}

fn raise(setting: Option<&str>) -> String {
    setting.map(|setting| format!("To allow more, change {setting}.")).unwrap_or_default()
}

fn percent(ratio: f64) -> String {
    format!("{:.0} %", ratio * 100.0)
}

fn duration(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s"),
        120..7200 => format!("{} min", secs / 60),
        7200..172_800 => format!("{} h", secs / 3600),
        _ => format!("{} days", secs / 86_400),
    }
}
