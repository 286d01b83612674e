//! The list of current problems. Each function in [`FINDERS`] looks for one kind, which has a row in the runbook.

mod findings;

use std::collections::HashSet;

use ciqadamq_core::{OperationError, Problems, excerpt};
use ciqadamq_session_state::{DiscardCause, HolderKind, Limits, State};
use futures::future::join;

use self::findings::{Finding, Kind};
use crate::admin::connections::Connections;
use crate::admin::monitor::backlogs::{QueueSample, Sample};
use crate::base::limits::faults::Fault;
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incident, Severity};
use crate::base::limits::{Limit, NEAR_LIMIT, count_messages, longest_backend_queue, setting_of, text_of};
use crate::delivery::cluster::surveys::Call;
use crate::sessions::access::owners::Owners;

const PROBLEMS_MAX: usize = 100;
/// A queue without a consumer is reported only when its first message is this old. A client that polls with `basic.get`
/// is not a consumer, but takes a message sooner than this.
const UNSERVED_SECS: u64 = 5;
const OLD_SECS: u64 = 300;
/// The backend's queues are reported once they hold this fraction of the store. The shipped alert uses the same value.
const BACKEND_RATIO: f64 = 0.35;

const ADD_CONSUMERS: &str = "Start or add consumers.";
/// Purging would end the refusals too, but would delete the messages of all users.
const CHECK_SENDER: &str = "A quota holds back only its own user, until the consumers have taken some of its messages. \
                            If that goes on, check what the user sends, or add consumers.";
const SERVE_LARGEST: &str = "Serve the largest queues. Purging one makes room too, but deletes its messages.";

/// The most urgent kinds come first.
const FINDERS: [fn(&Facts<'_>) -> Vec<Finding>; 8] = [
    bridge_faults,
    unserved_queues,
    incidents,
    old_backlogs,
    filling_store,
    filling_queues,
    filling_quotas,
    many_objects,
];

struct Facts<'a> {
    state: &'a State,
    limits: &'a Limits,
    sample: &'a Sample,
    /// The names that the operator knows for the senders in `sample`, if the user directory has them.
    sender_names: &'a [Option<String>],
    /// The incidents of all nodes.
    incidents: &'a [Incident],
    /// The faults of all nodes.
    faults: &'a [Fault],
}

pub(crate) async fn list(connections: &Connections) -> Result<Problems, OperationError> {
    let broker = connections.started()?;
    let replica = broker.replica();
    let surveys = connections.surveys();
    // A node of version 2.5.0 reports only its incidents, and is not unreachable for that.
    let ((others, unreachable), (other_faults, _)) =
        join(surveys.ask_others::<Vec<Incident>>(&Call::Incidents), surveys.ask_others::<Vec<Fault>>(&Call::Faults))
            .await;
    let faults = [connections.env().faults().current(), other_faults.concat()].concat();
    let incidents = merge(broker.metrics().discards.incidents.recent(), others.into_iter().flatten());
    let sample = connections.backlogs.sample(replica).await;
    let sender_names: Vec<_> = sample.senders.iter().map(|sender| username(broker.owners(), &sender.userid)).collect();
    let mut found: Vec<_> = replica.read(|state| {
        let limits = &replica.log.config().limits;
        let facts = Facts {
            state,
            limits,
            sample: &sample,
            sender_names: &sender_names,
            incidents: &incidents,
            faults: &faults,
        };
        FINDERS.iter().flat_map(|find| find(&facts)).collect()
    });
    for Fault { bridge, share_name, .. } in &faults {
        if let Some(share_name) = share_name {
            found.iter_mut().for_each(|finding| finding.blame(bridge, share_name));
        }
    }
    let mut items = findings::into_problems(found);
    let mut problems = Problems::default();
    problems.omitted = items.len().saturating_sub(PROBLEMS_MAX);
    items.truncate(PROBLEMS_MAX);
    problems.items = items;
    problems.unreachable = unreachable;
    Ok(problems)
}

fn bridge_faults(facts: &Facts<'_>) -> Vec<Finding> {
    let mut seen = HashSet::new();
    let distinct = facts.faults.iter().filter(|fault| seen.insert((&fault.bridge, &fault.fact)));
    distinct
        .map(|Fault { bridge, fact, remedy, .. }| {
            Finding::new(Kind::Bridge, bridge, format!("The {} {fact}.", bridge.name), remedy)
        })
        .collect()
}

fn unserved_queues(facts: &Facts<'_>) -> Vec<Finding> {
    let unserved = facts.sample.queues.iter().filter(|queue| is_unserved(queue));
    unserved
        .map(|queue| {
            let (missing, step) = if queue.holder.is(HolderKind::Group) {
                let step =
                    "Start a worker. If nobody needs the group or its messages, delete the sessions of its members.";
                ("connected worker", step)
            } else {
                ("consumer", "Start a consumer. If nobody needs the queue or its messages, delete it.")
            };
            let fact = format!(
                "The {} has no {missing}. It holds {}, the first for {}.",
                label(&queue.holder),
                count_messages(queue.load.messages),
                duration(queue.oldest_secs),
            );
            Finding::new(Kind::NoConsumer, &queue.holder, fact, step)
        })
        .collect()
}

fn old_backlogs(facts: &Facts<'_>) -> Vec<Finding> {
    let old = facts.sample.queues.iter().filter(|queue| is_behind(queue));
    old.map(|queue| {
        let fact = format!(
            "The consumers of the {} are behind. It holds {}, and the first is {} old.",
            label(&queue.holder),
            count_messages(queue.load.messages),
            duration(queue.oldest_secs),
        );
        let step = "Check that the consumers acknowledge their messages, or add consumers.";
        Finding::new(Kind::OldBacklog, &queue.holder, fact, step)
    })
    .collect()
}

fn incidents(facts: &Facts<'_>) -> Vec<Finding> {
    facts.incidents.iter().map(|incident| describe_incident(facts, incident)).collect()
}

fn filling_store(facts: &Facts<'_>) -> Vec<Finding> {
    let used = facts.state.charged().ratio(facts.limits);
    let by_backend = facts.state.backend_load().ratio(facts.limits);
    if used < NEAR_LIMIT && by_backend < BACKEND_RATIO {
        return Vec::new();
    }
    let fact = format!(
        "The store is {} full, and the backend's queues hold {} of it.",
        percent(used),
        percent(by_backend.min(used))
    );
    let finding = Finding::new(Kind::NearLimit, &filler_of_store(facts), fact, SERVE_LARGEST);
    vec![finding.raised_by(setting_of(DiscardCause::StoreFull))]
}

fn filling_queues(facts: &Facts<'_>) -> Vec<Finding> {
    let filling = facts.sample.queues.iter().filter(|queue| queue.length_ratio >= NEAR_LIMIT);
    filling
        .map(|queue| {
            let limit = Limit::describe(facts.state, facts.limits, &queue.holder, DiscardCause::LengthLimit);
            let fact = format!(
                "The {} has used {} of {}, at which it refuses messages.",
                label(&queue.holder),
                percent(queue.length_ratio),
                limit.text.unwrap_or_default(),
            );
            Finding::new(Kind::NearLimit, &queue.holder, fact, ADD_CONSUMERS).raised_by(limit.setting.as_deref())
        })
        .collect()
}

fn filling_quotas(facts: &Facts<'_>) -> Vec<Finding> {
    let longest = facts.sample.senders.first().and_then(|_| longest_backend_queue(facts.state));
    let quota = text_of(facts.state, facts.limits, DiscardCause::InputQuota).unwrap_or_default();
    let senders = facts.sample.senders.iter().zip(facts.sender_names);
    senders
        .map(|(sender, name)| {
            let user = Holder::new(HolderKind::User, &sender.userid);
            let name = name.as_deref().unwrap_or_else(|| user.known_name(facts.state));
            let queue = sender.queue.as_ref().or(longest.as_ref());
            let fact = format!("The user {name} has used {} of {quota}{}.", percent(sender.ratio), place(queue));
            let finding = Finding::new(Kind::NearLimit, queue.unwrap_or(&user), fact, CHECK_SENDER);
            finding.raised_by(setting_of(DiscardCause::InputQuota))
        })
        .collect()
}

fn many_objects(facts: &Facts<'_>) -> Vec<Finding> {
    let near = facts.sample.object_limits.iter().filter(|limit| limit.ratio() >= NEAR_LIMIT);
    near.map(|limit| {
        let objects = limit.name.replace('_', " ");
        let fact = format!("The cluster has {} AMQP {objects}, and allows {}.", limit.used, limit.max);
        let step = "Delete those that nobody uses. No setting raises this limit.";
        Finding::new(Kind::NearLimit, &Holder::store(), fact, step).with_own_cause(limit.name)
    })
    .collect()
}

fn describe_incident(facts: &Facts<'_>, incident: &Incident) -> Finding {
    let Incident { holder, reason, limit, .. } = incident;
    let about = limit.queue.as_ref().unwrap_or(holder);
    let (kind, fact) = fact_of(incident);
    let new = |about: &Holder, step: &'static str| Finding::new(kind, about, fact, step);
    let finding = if reason == DiscardCause::InputQuota.as_str() {
        new(about, CHECK_SENDER)
    } else if about.is(HolderKind::User) {
        new(about, "Check what the user has subscribed, declared or delayed.").with_own_cause(reason)
    } else if *about == Holder::store() {
        new(&filler_of_store(facts), SERVE_LARGEST)
    } else if limit.text.is_some() {
        new(about, ADD_CONSUMERS)
    } else {
        new(about, "Check its settings and consumers.")
    };
    let setting = limit.setting.as_deref();
    if limit.text.is_some() { finding.raised_by(setting) } else { finding.influenced_by(setting) }
}

fn fact_of(Incident { severity, holder, reason, limit, count, age_secs }: &Incident) -> (Kind, String) {
    let subject = format!("The {} {}", holder.kind, excerpt(&limit.known_name));
    let subject = subject.trim_end();
    let at = limit.text.as_ref().map_or_else(|| format!("({reason})"), |text| format!("at {text}"));
    let at = format!("{at}{}", place(limit.queue.as_ref()));
    let ago = duration(*age_secs);
    match severity {
        Severity::Warning => {
            let text = limit.text.as_deref().unwrap_or_default();
            (Kind::NearLimit, format!("{subject} has used over {} of {text}.", percent(NEAR_LIMIT)))
        }
        Severity::Loss => {
            (Kind::Discarded, format!("{subject} has discarded {} {at}, the last {ago} ago.", count_messages(*count)))
        }
        Severity::Refusal => {
            let verb = if holder.is(HolderKind::User) { "was refused" } else { "has refused messages" };
            let times = if *count == 1 { "once".into() } else { format!("{count} times") };
            (Kind::Refused, format!("{subject} {verb} {times} {at}, last {ago} ago."))
        }
    }
}

fn is_unserved(queue: &QueueSample) -> bool {
    queue.consumers == 0 && !queue.is_delaying && queue.oldest_secs >= UNSERVED_SECS
}

fn is_behind(queue: &QueueSample) -> bool {
    queue.consumers > 0 && queue.oldest_secs >= OLD_SECS
}

/// The neglected queue that holds most of what is stored, or else the store itself.
fn filler_of_store(facts: &Facts<'_>) -> Holder {
    let used = facts.state.charged().ratio(facts.limits);
    let mut neglected = facts.sample.queues.iter().filter(|queue| is_unserved(queue) || is_behind(queue));
    let filler = neglected.find(|queue| queue.load.ratio(facts.limits) > used / 2.0);
    filler.map_or_else(Holder::store, |queue| queue.holder.clone())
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

fn label(holder: &Holder) -> String {
    format!("{} {}", holder.kind, excerpt(&holder.name))
}

fn place(queue: Option<&Holder>) -> String {
    queue.map(|queue| format!(" in the {}", label(queue))).unwrap_or_default()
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
