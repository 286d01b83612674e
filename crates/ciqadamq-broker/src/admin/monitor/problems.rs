//! The list of current problems. Each function in [`FINDERS`] looks for one kind, which has a row in the runbook.

mod denials;
mod devices;
mod findings;
mod incidents;
mod limits;
mod logins;
mod members;
mod queues;
mod readers;
mod settings;
mod stops;
mod store;
mod words;
mod work;
mod workers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use ciqadamq_core::{OperationError, Problems, StuckDevices, UserId, excerpt};
use ciqadamq_session_log::LongStop;
use ciqadamq_session_state::{HolderKind, Limits, Millis, State};
use futures::future::{join3, join4};

use self::findings::{Finding, Kind};
use crate::admin::connections::Connections;
use crate::admin::monitor::agreement::Difference;
use crate::admin::monitor::backlogs::Sample;
use crate::admin::operations::stuck;
use crate::base::limits::faults::Fault;
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::Incident;
use crate::base::recorder::PublisherSample;
use crate::delivery::cluster::surveys::{Call, DeviceChoice};
use crate::sessions::access::owners::Owners;

const PROBLEMS_MAX: usize = 100;

/// Problems of the same severity keep this order.
const FINDERS: [fn(&Facts<'_>) -> Vec<Finding>; 24] = [
    banned_backends,
    bridge_faults,
    workers::failing_members,
    work::failed,
    workers::waiting_senders,
    queues::unserved,
    queues::hung,
    incidents::recent,
    denials::of_most_userids,
    settings::differing,
    queues::behind,
    members::at_qos_0,
    readers::untrusted,
    logins::locked_out,
    devices::stuck,
    store::many_sessions,
    store::waiting_limits,
    stops::long_stop,
    limits::filling_store,
    limits::filling_queues,
    limits::filling_quotas,
    limits::many_objects,
    work::short_lived_keys,
    queues::of_removed_bridges,
];

struct Facts<'a> {
    state: &'a State,
    /// The limits in force.
    limits: &'a Limits,
    configured_limits: &'a Limits,
    now: Millis,
    /// See [`crate::Settings::old_backlog`].
    old_secs: u64,
    /// See [`crate::Settings::sessions_per_user`].
    sessions_max: usize,
    /// See [`crate::Settings::input_filters`].
    inputs: &'a [String],
    sample: &'a Sample,
    /// The names that the operator knows for the senders in `sample`, if the user directory has them.
    sender_names: &'a [Option<String>],
    /// The incidents of all nodes.
    incidents: &'a [Incident],
    /// The suspects of all nodes.
    suspects: &'a [Incident],
    /// The faults of all nodes.
    faults: &'a [Fault],
    /// The banned userids of backends, each with a user name.
    banned_backends: &'a BTreeMap<UserId, String>,
    stuck: &'a StuckDevices,
    /// The publishers of all nodes.
    publishers: &'a PublisherSample,
    differences: &'a [Difference],
    long_stop: Option<LongStop>,
}

pub(crate) async fn list(connections: &Connections) -> Result<Problems, OperationError> {
    let broker = connections.started()?;
    let replica = broker.replica();
    let surveys = connections.surveys();
    let troubles = join4(
        surveys.ask_others::<Vec<Incident>>(&Call::Incidents),
        surveys.ask_others::<Vec<Fault>>(&Call::Faults),
        surveys.ask_others::<Vec<Incident>>(&Call::Suspects),
        stuck::list(connections, DeviceChoice::All),
    );
    let publishers = surveys.ask_others::<PublisherSample>(&Call::Publishers);
    let (troubles, (other_publishers, _), differences) =
        join3(troubles, publishers, connections.responder.agreement().compare()).await;
    let ((others, unreachable), (other_faults, _), (other_suspects, _), stuck) = troubles;
    let suspects = incidents::merge(connections.env().suspects().all(), other_suspects.into_iter().flatten());
    let faults = [connections.env().faults().current(), other_faults.concat()].concat();
    let incidents = incidents::merge(broker.metrics().discards.incidents.recent(), others.into_iter().flatten());
    let sample = connections.backlogs.sample(connections.env(), replica).await;
    let sender_names: Vec<_> = sample.senders.iter().map(|sender| username(broker.owners(), &sender.userid)).collect();
    let banned_backends = broker.owners().banned_backends().await;
    let now = replica.log.now();
    let publishers =
        other_publishers.into_iter().fold(connections.env().recorder().publishers(now), PublisherSample::merge);
    let old_secs = connections.env().settings().old_backlog.as_secs();
    let sessions_max = connections.env().settings().sessions_per_user;
    let inputs = connections.env().settings().inputs().to_vec();
    let mut found: Vec<_> = replica.read(|state| {
        let facts = Facts {
            state,
            limits: &replica.log.limits_in(state),
            configured_limits: &replica.log.config().limits,
            now,
            old_secs,
            sessions_max,
            inputs: &inputs,
            sample: &sample,
            sender_names: &sender_names,
            incidents: &incidents,
            suspects: &suspects,
            faults: &faults,
            banned_backends: &banned_backends,
            stuck: &stuck,
            publishers: &publishers,
            differences: &differences,
            long_stop: replica.log.long_stop(),
        };
        FINDERS.iter().flat_map(|find| find(&facts)).collect()
    });
    for Fault { bridge, share_name, .. } in &faults {
        if let Some(share_name) = share_name {
            found.iter_mut().for_each(|finding| finding.blame(bridge, share_name));
        }
    }
    let mut items = findings::into_problems(found);
    items.sort_by_key(|problem| Reverse(problem.severity));
    let mut problems = Problems { omitted: items.len().saturating_sub(PROBLEMS_MAX), ..Problems::default() };
    items.truncate(PROBLEMS_MAX);
    problems.items = items;
    problems.unreachable = unreachable;
    problems.notes = settings::notes(&differences);
    Ok(problems)
}

fn banned_backends(facts: &Facts<'_>) -> Vec<Finding> {
    let describe = |(userid, username): (&UserId, &String)| {
        let fact =
            format!("The backend's user {} cannot log in, because its userid {userid} is banned.", excerpt(username));
        let step = format!("Run `ciqadamq userids unban {userid}`. If the ban is intended, delete the user.");
        Finding::new(Kind::BannedBackend, &Holder::new(HolderKind::User, userid.as_str()), fact, &step)
    };
    facts.banned_backends.iter().map(describe).collect()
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

fn username(owners: &Owners, userid: &str) -> Option<String> {
    Holder::new(HolderKind::User, userid).has_hashed_name().then(|| owners.username_of(userid)).flatten()
}
