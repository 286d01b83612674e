//! Both ends of the call that copies payloads from one node to another.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_core::PeerError;
use ciqadamq_session_state::{Blob, PayloadId};
use tokio::time::timeout;

use super::Group;
use crate::Payload;
use crate::digests::Digest;
use crate::error::is_damage;
use crate::protocol::{Fetch, Fetched, History, Link, MemberCall, Reply, unexpected_reply};
use crate::types::Applied;

const IDS_PER_CALL: usize = 4096;
/// The content in one reply, which must fit the body of a response.
const REPLY_BYTES: usize = 4 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a node waits until it has applied as much as the caller.
const REACH_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks a node for as many of `ids` as fit one reply. Returns the number of leading ids that the reply covers, and the
/// copies that the node has of them.
pub(super) async fn fetch(
    link: &Link,
    history: History,
    ids: &[PayloadId],
) -> Result<(usize, Vec<(PayloadId, Blob)>), PeerError> {
    let mut start = Vec::new();
    loop {
        let asked = &ids[..ids.len().min(IDS_PER_CALL)];
        let call = MemberCall::Fetch(Fetch { history, ids: asked.to_vec(), offset: start.len() as u64 });
        let Reply::Fetched(reply) = link.call(call, FETCH_TIMEOUT).await? else { return Err(unexpected_reply()) };
        if let [Fetched::Piece(piece)] = &reply[..] {
            start.extend_from_slice(&piece.0);
            continue;
        }
        if reply.is_empty() || reply.len() > asked.len() {
            return Err(unexpected_reply());
        }
        let covered = reply.len();
        let mut copies = Vec::new();
        for (id, fetched) in asked.iter().zip(reply) {
            let start = std::mem::take(&mut start);
            match fetched {
                Fetched::Absent => {}
                Fetched::Rest(rest) => copies.push((*id, Blob([&start[..], &rest.0].concat().into()))),
                Fetched::Piece(_) => return Err(unexpected_reply()),
            }
        }
        return Ok((covered, copies));
    }
}

impl Group {
    /// The history of the replica, or `None` before the first entry. The caller holds the lock of the replica's
    /// `position`.
    pub(super) fn history(&self, position: &Applied) -> Option<History> {
        let state = self.replica.state.read();
        Some(History { index: state.applied(), leader: position.last_log_id?.leader_id.into(), digest: state.digest() })
    }

    /// Responds only if this node has applied all that the caller has. In another history, the same identifier could
    /// name another user's message.
    pub(super) async fn serve_fetch(self: Arc<Self>, fetch: Fetch) -> io::Result<Vec<Fetched>> {
        timeout(REACH_TIMEOUT, self.replica.reach(fetch.history.index)).await?;
        blocking(move || {
            let position = self.replica.position.lock();
            if !self.continues(&position, fetch.history) {
                return Err(io::Error::other("this node cannot confirm that it has the caller's history"));
            }
            let payloads = self.replica.payloads.read();
            let handles = fetch.ids.iter().take(IDS_PER_CALL).map(|id| payloads.get(*id)).collect();
            drop((payloads, position));
            read_reply(handles, fetch.offset as usize)
        })
        .await
    }

    fn continues(&self, position: &Applied, other: History) -> bool {
        let History { index, leader, digest } = other;
        match digest {
            Some(value) => self.replica.digests.lock().at(index) == Some(Digest { index, value }),
            None => self.history(position).is_some_and(|own| own.leader == leader && own.index >= index),
        }
    }
}

/// Reads the payloads for one reply. A failed read also starts the repair of this node's copy. An I/O error fails the
/// call, because the copy may be intact.
fn read_reply(handles: Vec<Option<Payload>>, mut offset: usize) -> io::Result<Vec<Fetched>> {
    let mut reply = Vec::new();
    let mut room = REPLY_BYTES;
    for handle in handles {
        let content: Option<Blob> = match handle.map(|handle| handle.read()) {
            Some(Err(error)) if is_damage(&error) => None,
            read => read.transpose()?,
        };
        let start = std::mem::take(&mut offset);
        match content.as_ref().and_then(|content| content.0.get(start..)) {
            None => reply.push(Fetched::Absent),
            Some(rest) if rest.len() <= room => {
                room -= rest.len();
                reply.push(Fetched::Rest(rest.into()));
            }
            Some(rest) if reply.is_empty() => return Ok(vec![Fetched::Piece(rest[..room].into())]),
            Some(_) => break,
        }
    }
    Ok(reply)
}
