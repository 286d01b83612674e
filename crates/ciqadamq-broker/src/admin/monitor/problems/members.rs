//! Finds the workers that lose the messages that they get: by a subscription at QoS 0, or by failure codes.

use ciqadamq_core::excerpt;
use ciqadamq_session_state::HolderKind;

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::{duration, label};
use crate::base::limits::count_messages;
use crate::base::limits::discards::FAILURE_CODE;
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incident, KEPT_FOR};
use crate::base::limits::members::members_at_qos_0;
use crate::base::limits::suspects::{QOS_0, REFUSED_AT_QOS_0};

const SUBSCRIBE_AT_QOS_1: &str = "Make every worker subscribe at QoS 1, and restart it.";
const KICK: &str = "If the offline member is gone for good, end its session with `ciqadamq sessions kick`.";

pub(super) fn at_qos_0(facts: &Facts<'_>) -> Vec<Finding> {
    let with_members = facts.sample.queues.iter().filter(|queue| queue.members_at_qos_0 > 0);
    let present = with_members.filter_map(|queue| of_present_member(facts, &queue.holder));
    let refused = facts.suspects.iter().filter_map(|suspect| of_refused_member(facts, suspect));
    present.chain(departures(facts).map(of_departed_member)).chain(refused).collect()
}

pub(super) fn of_failure_codes(incident: &Incident) -> Finding {
    let Incident { holder, count, age_secs, .. } = incident;
    let fact = format!(
        "The {} has lost {} to failure codes in PUBACK or PUBREC. The client {} sent the last {} ago.",
        label(holder),
        count_messages(*count),
        member_of(incident),
        duration(*age_secs),
    );
    let step = "A failure code discards the message. Make the worker try again before it acknowledges, or disconnect \
                without an acknowledgement. It should acknowledge an invalid message as a success.";
    Finding::new(Kind::Discarded, holder, fact, step).with_own_step()
}

/// Whether the members of a group are known to lose its messages.
pub(super) fn lose_messages(facts: &Facts<'_>, group: &Holder) -> bool {
    let refusals = facts.incidents.iter().filter(|incident| incident.reason == FAILURE_CODE);
    has_member_at_qos_0(facts, group) || refusals.chain(departures(facts)).any(|incident| incident.holder == *group)
}

fn of_present_member(facts: &Facts<'_>, group: &Holder) -> Option<Finding> {
    let members = members_at_qos_0(facts.state, &group.group_key()?);
    let first = members.first()?;
    let others = if members.len() > 1 { format!(", like {} more", members.len() - 1) } else { String::new() };
    let effect = match group.queue(facts.state)?.work {
        Some(_) => "A work queue gives it no message.",
        None => "The messages on their way to it are lost whenever it stops.",
    };
    let fact =
        format!("The client {} has joined the {} at QoS 0{others}. {effect}", excerpt(&first.client_id), label(group),);
    let finding = Finding::new(Kind::Qos0Member, group, fact, SUBSCRIBE_AT_QOS_1).with_own_step();
    Some(finding.advising(first.connection().is_none().then_some(KICK)))
}

/// A refusal counts while its client is connected without being a member, or for a while if the queue has no worker.
fn of_refused_member(facts: &Facts<'_>, suspect: &Incident) -> Option<Finding> {
    let queue = suspect.holder.queue(facts.state);
    let queue = queue.filter(|queue| suspect.reason == REFUSED_AT_QOS_0 && queue.declaration.is_some())?;
    let client_id = member_of(suspect);
    let is_idle = facts.state.session(client_id).is_some_and(|session| session.connection().is_some())
        && facts.state.consumers_of(queue.id).all(|member| *member.client_id != *client_id);
    let is_vacant = queue.consumers == 0 && suspect.age_secs < KEPT_FOR.as_secs();
    let fact = format!(
        "The {} is declared, and has refused the client {client_id}, which asked for QoS 0.",
        label(&suspect.holder)
    );
    (is_idle || is_vacant)
        .then(|| Finding::new(Kind::Qos0Member, &suspect.holder, fact, SUBSCRIBE_AT_QOS_1).with_own_step())
}

fn of_departed_member(departure: &Incident) -> Finding {
    let fact = format!(
        "The client {} had joined the {} at QoS 0, and left {} ago. The messages on their way to it are lost.",
        member_of(departure),
        label(&departure.holder),
        duration(departure.age_secs),
    );
    Finding::new(Kind::Qos0Member, &departure.holder, fact, SUBSCRIBE_AT_QOS_1).with_own_step()
}

/// The members at QoS 0 that have lately left a declared group, in which no worker has taken their place.
fn departures<'a>(facts: &'a Facts<'a>) -> impl Iterator<Item = &'a Incident> {
    facts.suspects.iter().filter(move |suspect| {
        let is_recent = suspect.reason == QOS_0 && suspect.age_secs < KEPT_FOR.as_secs();
        let group = suspect.holder.queue(facts.state);
        let is_vacant = group.is_some_and(|group| group.declaration.is_some() && group.consumers == 0);
        is_recent && is_vacant && !has_member_at_qos_0(facts, &suspect.holder)
    })
}

fn has_member_at_qos_0(facts: &Facts<'_>, group: &Holder) -> bool {
    group.group_key().is_some_and(|key| !members_at_qos_0(facts.state, &key).is_empty())
}

fn member_of(incident: &Incident) -> &str {
    let member = incident.limit.queue.as_ref().filter(|member| member.is(HolderKind::Session));
    member.map_or("", |member| excerpt(&member.name))
}
