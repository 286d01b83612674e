//! Reads and purges what waits for a session: first its messages in the log, then the direct ones on its node.

use ciqadamq_core::{NodeId, OperationError, QueuePage, QueueQuery, QueuedMessage};
use ciqadamq_session_state::{self as state, Millis, ShareId, State};
use rmqtt::types::QoS;

use super::unavailable;
use crate::admin::connections::Connections;
use crate::base::message::Delivery;
use crate::delivery::cluster::surveys::Call;
use crate::replica::Replica;
use crate::replica::content::Stored;
use crate::sessions::Sessions;

/// A page ends with the message that reaches this size. This applies even to a page without payloads, because whole
/// messages are read from the disk.
const PAGE_BYTES: usize = 4 << 20;

pub(super) async fn read(
    connections: &Connections,
    client_id: &str,
    query: QueueQuery,
) -> Result<Option<QueuePage>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let found = replica.read(|state| {
        let session = state.session(client_id)?;
        let mut all: Vec<_> = session.unacknowledged().cloned().collect();
        let in_flight = all.len();
        all.extend(state.waiting(session));
        Some((all.len(), in_flight, to_read(replica, all.into_iter(), query)))
    });
    let Some((total, in_flight, stored)) = found else { return Ok(None) };
    let mut page = load_page(connections, total, &stored, query).await?;
    let sent = page.messages.iter_mut().take(in_flight.saturating_sub(query.skip));
    sent.for_each(|message| message.is_in_flight = true);

    if let Some(node) = node_of(connections, client_id) {
        let has_all_stored = query.skip.saturating_add(stored.len()) >= total;
        let mut rest = query;
        rest.skip = query.skip.saturating_sub(total);
        rest.limit = if has_all_stored { query.limit - stored.len() } else { 0 };
        let own = async { read_direct(connections.sessions(), client_id, rest) };
        let direct = connections.surveys().ask(node, Call::ReadQueue(client_id.into(), rest), own).await;
        let direct = direct.map_err(|_| unavailable(format!("the client's node {node} did not list its messages")))?;
        page.total += direct.total;
        page.messages.extend(direct.messages);
    }
    Ok(Some(page))
}

/// Reads the messages that wait in the group or named queue that `find` returns. Those that an HTTP group's reader holds come first.
pub(super) async fn read_backlog(
    connections: &Connections,
    find: impl FnOnce(&State) -> Option<ShareId>,
    query: QueueQuery,
) -> Result<Option<QueuePage>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let found = replica.read(|state| {
        let id = find(state)?;
        let held: Vec<_> = state.held_by_reader(id).collect();
        let backlog = state.backlog_of(id)?;
        let total = held.len() + backlog.len();
        Some((total, to_read(replica, held.into_iter().cloned().chain(backlog), query)))
    });
    let Some((total, stored)) = found else { return Ok(None) };
    load_page(connections, total, &stored, query).await.map(Some)
}

pub(super) async fn purge(connections: &Connections, client_id: &str) -> Result<Option<usize>, OperationError> {
    // An outdated replica would report a session as missing.
    connections.started()?.replica().refresh().await?;
    let Some(stored) = connections.sessions().purge(client_id).await? else { return Ok(None) };
    let Some(node) = node_of(connections, client_id) else { return Ok(Some(stored)) };
    let own = async { purge_direct(connections.sessions(), client_id) };
    match connections.surveys().ask(node, Call::PurgeQueue(client_id.into()), own).await {
        Ok(direct) => Ok(Some(stored + direct)),
        Err(_) => Err(unavailable(format!(
            "{stored} stored messages were purged, but the client's node {node} did not purge the others; try again"
        ))),
    }
}

/// The messages of one page. The caller holds the state's lock.
pub(super) fn to_read(replica: &Replica, all: impl Iterator<Item = state::Delivery>, query: QueueQuery) -> Vec<Stored> {
    select(all, query, |delivery| delivery.size).map(|delivery| Stored::new(&replica.log, delivery)).collect()
}

pub(super) async fn load_page(
    connections: &Connections,
    total: usize,
    stored: &[Stored],
    query: QueueQuery,
) -> Result<QueuePage, OperationError> {
    let loaded = connections.sessions().contents().load(stored).await?;
    let page = QueuePage { total, messages: loaded.iter().map(|delivery| describe(delivery, query)).collect() };
    Ok(page)
}

/// The direct messages that wait for a connection of this node.
pub(super) fn read_direct(sessions: &Sessions, client_id: &str, query: QueueQuery) -> QueuePage {
    let mut page = QueuePage::default();
    let Some(session) = sessions.table().get(client_id) else { return page };
    let selected: Vec<Delivery> = session.mailbox.with(|state| {
        page.total = state.queue.counts().0;
        select(state.queue.newest_first().rev(), query, |delivery| delivery.size).cloned().collect()
    });
    page.messages = selected.iter().map(|delivery| describe(delivery, query)).collect();
    page
}

/// Discards the direct messages that wait for a connection of this node, and returns their number.
pub(super) fn purge_direct(sessions: &Sessions, client_id: &str) -> usize {
    let Some(session) = sessions.table().get(client_id) else { return 0 };
    let purged = session.mailbox.with(|state| state.queue.purge());
    if purged.iter().any(|delivery| delivery.qos != QoS::AtMostOnce) {
        session.mailbox.note_gap();
    }
    // Messages in the log may have been waiting behind the purged ones.
    session.mailbox.signal();
    purged.len()
}

/// The node that has the session's connection.
fn node_of(connections: &Connections, client_id: &str) -> Option<NodeId> {
    let (process, _) = connections.sessions().replica().read(|state| state.session(client_id)?.connection())?;
    Some(process.node)
}

fn select<T>(all: impl Iterator<Item = T>, query: QueueQuery, size: impl Fn(&T) -> u32) -> impl Iterator<Item = T> {
    let mut bytes = 0;
    all.skip(query.skip).take(query.limit).take_while(move |delivery| {
        let has_room = bytes < PAGE_BYTES;
        bytes += size(delivery) as usize;
        has_room
    })
}

fn describe(delivery: &Delivery, query: QueueQuery) -> QueuedMessage {
    let publish = &delivery.message.publish;
    QueuedMessage {
        topic: publish.topic.to_string(),
        qos: delivery.qos.value(),
        retain: delivery.retain,
        bytes: publish.payload.len(),
        published_at: publish.create_time,
        expires_at: Some(delivery.expires_at).filter(|at| *at < Millis::MAX),
        payload: query.with_payloads.then(|| publish.payload.to_vec()),
        ..QueuedMessage::default()
    }
}
