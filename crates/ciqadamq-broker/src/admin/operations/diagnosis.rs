//! Joins a client's session with the records that the nodes have of it.

use ciqadamq_codec::from_subscription;
use ciqadamq_core::{ClientHistory, Inspection, SessionQuery};
use futures::future::join4;

use crate::admin::connections::Connections;
use crate::admin::operations::listing::Search;
use crate::admin::operations::responder::{Findings, named};
use crate::admin::operations::stuck;
use crate::base::recorder::{self, Departure};
use crate::delivery::cluster::surveys::{Call, DeviceChoice};

pub(super) async fn inspect(connections: &Connections, client_id: &str) -> Inspection {
    let surveys = connections.surveys();
    let query = SessionQuery { prefix: client_id.into(), limit: 1, ..SessionQuery::default() };
    let (mut page, (others, unreachable), (departures, _), stuck) = join4(
        connections.search(Search { query: &query, online: None, visits_max: 1 }),
        surveys.ask_others::<Findings>(&Call::Diagnose(client_id.into())),
        surveys.ask_others::<Option<Departure>>(&Call::Departure(client_id.into())),
        stuck::list(connections, DeviceChoice::ClientId(client_id.into())),
    )
    .await;
    let session = page.items.pop().filter(|session| session.info.clientid == client_id);
    let info = session.as_ref().map(|session| session.info.clone());

    let mut filters = connections.sessions().replica().read(|state| {
        named(
            state
                .session(client_id)
                .into_iter()
                .flat_map(|session| session.subscriptions.iter())
                .map(from_subscription),
        )
    });
    let mut history = ClientHistory::default();
    let own = connections.responder.findings(client_id).await;
    for findings in others.into_iter().chain([own]) {
        recorder::merge(&mut history, findings.history);
        if !findings.filters.is_empty() {
            filters = findings.filters;
        }
    }
    if let Some(info) = &info
        && let Some(since) = info.disconnected_at
        && history.last_disconnect.as_ref().is_none_or(|(at, _)| *at < info.connected_at)
    {
        let reason = format!("unknown: node {} has stopped, restarted or dropped its record", info.node);
        history.last_disconnect = Some((since, reason));
    }

    let disconnected_at = history.last_disconnect.as_ref().map(|(at, _)| *at);
    let own = connections.env().recorder().departure(client_id);
    let departure = departures.into_iter().chain([own]).flatten().find(|one| Some(one.at) == disconnected_at);
    Inspection {
        disconnect_code: departure.as_ref().map(|departure| departure.code.to_string()),
        username: info.map(|info| info.username).or_else(|| departure.map(|departure| departure.username.into())),
        stuck: stuck.items.into_iter().max_by_key(|device| device.last_at),
        session,
        filters,
        history,
        unreachable,
    }
}
