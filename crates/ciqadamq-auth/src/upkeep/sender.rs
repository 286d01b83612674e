//! Sends this node's verifiers to each peer: new ones at once, and all of them after either node has started.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Lane, NodeId, Peers, Username, watched};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::broadcast::{Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::protocol::{Batch, Response, SERVICE};
use super::{PAGE, PAGE_PAUSE, RETRY_INTERVAL, Upkeep};
use crate::fast::valid_entry;
use crate::verifiers::Verifiers;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// An empty batch is sent this often, to notice that the peer has restarted.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
const PEERS_INTERVAL: Duration = Duration::from_secs(2);

/// Runs one task for each peer, until it is cancelled.
pub(super) async fn run(upkeep: Upkeep, verifiers: Arc<Verifiers>, peers: Arc<dyn Peers>, learned: Sender<Username>) {
    let mut tasks = JoinSet::new();
    let mut linked = BTreeSet::new();
    loop {
        for node in peers.others() {
            if linked.insert(node) {
                let link = Link {
                    upkeep: upkeep.clone(),
                    verifiers: verifiers.clone(),
                    peers: peers.clone(),
                    node,
                    learned: learned.subscribe(),
                    unsent: BTreeSet::new(),
                    cursor: None,
                    boot: None,
                    has_other_pepper: false,
                };
                tasks.spawn(watched("the exchange of verifiers", link.run()));
            }
        }
        sleep(PEERS_INTERVAL).await;
    }
}

struct Link {
    upkeep: Upkeep,
    verifiers: Arc<Verifiers>,
    peers: Arc<dyn Peers>,
    node: NodeId,
    learned: Receiver<Username>,
    /// Names that were taken from `learned` and are not confirmed yet. About one page at most.
    unsent: BTreeSet<Username>,
    /// During a pass over all verifiers: the last name that the peer has confirmed.
    cursor: Option<Vec<u8>>,
    /// The peer's process. `None` until it has shown that it has the same pepper; it gets only empty batches until then.
    boot: Option<u64>,
    has_other_pepper: bool,
}

impl Link {
    async fn run(mut self) {
        loop {
            self.collect().await;
            let is_sent = self.send().await.is_some();
            sleep(if is_sent { PAGE_PAUSE } else { RETRY_INTERVAL }).await;
        }
    }

    /// Takes new names, and waits for some if there is nothing else to send.
    async fn collect(&mut self) {
        if self.boot.is_some() && self.unsent.is_empty() && self.cursor.is_none() {
            match timeout(IDLE_INTERVAL, self.learned.recv()).await {
                Ok(Ok(username)) => self.unsent.extend([username]),
                Ok(Err(RecvError::Lagged(_))) => self.cursor = Some(Vec::new()),
                Ok(Err(RecvError::Closed)) | Err(_) => {}
            }
        }
        while self.unsent.len() < PAGE {
            match self.learned.try_recv() {
                Ok(username) => self.unsent.extend([username]),
                Err(TryRecvError::Lagged(_)) => self.cursor = Some(Vec::new()),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    /// Sends one batch. `None` if it must be tried again. The raft groups already report peers that are down.
    async fn send(&mut self) -> Option<()> {
        let page = match self.cursor.as_ref().filter(|_| self.boot.is_some()) {
            Some(after) => self.verifiers.page(after, PAGE)?,
            None => Vec::new(),
        };
        let scanned = page.iter().filter_map(|(name, _)| std::str::from_utf8(name).ok());
        let names = self.unsent.iter().map(Username::as_str).chain(scanned).filter(|_| self.boot.is_some());
        let request = self.batch(names)?.encode(&self.verifiers.pepper)?;
        let response = self.peers.call(self.node, SERVICE, Lane::Common, request, CALL_TIMEOUT).await.ok()?;
        let response = postcard::from_bytes(&response).ok()?;
        self.note_pepper(matches!(response, Response::OtherPepper));
        let Response::Stored { boot } = response else {
            self.boot = None;
            return None;
        };
        self.unsent.clear();
        self.cursor = match self.boot.replace(boot) == Some(boot) {
            true => page.last().map(|(name, _)| name.to_vec()),
            false => Some(Vec::new()),
        };
        Some(())
    }

    /// The valid verifiers of these users. `None` if the directory is unavailable.
    fn batch<'a>(&self, names: impl Iterator<Item = &'a str>) -> Option<Batch> {
        let mut verifiers = Vec::new();
        for name in names {
            if let Some(user) = self.upkeep.directory.get(name).ok()?
                && let Some(stored) = self.verifiers.get(name)
                && let Some(entry) = valid_entry(&self.verifiers.pepper, &user, &stored)
            {
                verifiers.push((user.username.clone(), entry.to_vec()));
            }
        }
        Some(Batch { revision: self.upkeep.directory.revision(), verifiers })
    }

    fn note_pepper(&mut self, is_other: bool) {
        if is_other && !self.has_other_pepper {
            warn!(
                node = self.node,
                "the peer has another pepper or none, so logins are slow after a failover; give all nodes the same pepper"
            );
        }
        self.upkeep.metrics.other_peppers.add(i64::from(is_other) - i64::from(self.has_other_pepper));
        self.has_other_pepper = is_other;
    }
}
