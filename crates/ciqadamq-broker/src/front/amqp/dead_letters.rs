//! Reads the dead letters that the log refers to its leader, checks their permissions, and proposes how to route them.
//!
//! A new leader can safely repeat this work, because only the first resolution of a dead letter has an effect.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{AnnexReader, Provenance, StoredMessage};
use ciqadamq_os::ticks::{next_tick, sleep_to_tick};
use ciqadamq_session_state::{Creator, Operation, Referral, Resolution, ShareId, State, Submitter};
use rmqtt::types::Publish;
use tokio::time::timeout_at;
use tracing::debug;

use crate::base::failure::Failure;
use crate::base::message::{Message, validate};
use crate::front::broker::{Broker, Restored};
use crate::replica::content::Stored;

/// The longest wait after an entry, during which more dead letters can join a batch.
const TICK: Duration = Duration::from_millis(50);
/// The longest wait without an entry. A failed proposal or a new leader can also leave work to do.
const IDLE_TICK: Duration = Duration::from_millis(100);
/// The most dead letters that share a commit.
const BATCH: usize = 256;
/// The most dead letters in a batch from the queues of one creator, however many queues that creator has.
const CREATOR_SHARE: usize = 64;
/// The most queues that are visited while the state is locked.
const VISITS_MAX: usize = 2048;

type Reader = dyn AnnexReader<Publish>;

/// Resolves the referred dead letters whenever this node is the leader. Runs until it is cancelled.
pub(crate) async fn resolve_referrals(restored: Restored, reader: Arc<Reader>) {
    let mut last = ShareId::default();
    let broker = loop {
        if let Ok(broker) = restored.wait().await {
            break broker;
        }
    };
    let mut applied = broker.replica().log.applied();
    loop {
        if timeout_at(next_tick(IDLE_TICK), applied.changed()).await.is_ok() {
            sleep_to_tick(TICK).await;
        }
        loop {
            let batch = next_batch(broker, &mut last);
            if batch.is_empty() {
                break;
            }
            if let Err(reason) = propose(broker, &*reader, batch).await {
                debug!(%reason, "dead letters will be routed later");
                break;
            }
        }
    }
}

fn next_batch(broker: &Broker, last: &mut ShareId) -> Vec<(Referral, Stored)> {
    let log = &broker.replica().log;
    if !log.leads() || log.fault().is_some() {
        return Vec::new();
    }
    let with_content = |referral: Referral| {
        let stored = Stored::new(log, referral.letter.clone());
        (referral, stored)
    };
    broker.replica().read(|state| select(state, last).into_iter().map(with_content).collect())
}

/// Takes letters from the queues that follow `last`, and advances `last` so that the next batch starts at another
/// queue.
fn select(state: &State, last: &mut ShareId) -> Vec<Referral> {
    let mut batch = Vec::new();
    let mut taken = HashMap::<Option<Box<str>>, usize>::new();
    let mut first_queue = None;
    for _ in 0..VISITS_MAX {
        let mut referrals = state.referrals(*last).peekable();
        let Some(next) = referrals.peek() else { break };
        *last = next.ticket.queue;
        if first_queue == Some(*last) {
            break;
        }
        first_queue.get_or_insert(*last);
        let creator = if let Creator::User(name) = &next.creator { Some(name.clone()) } else { None };
        let taken = taken.entry(creator).or_default();
        let before = batch.len();
        batch.extend(referrals.take((CREATOR_SHARE - *taken).min(BATCH - before)));
        *taken += batch.len() - before;
        if batch.len() == BATCH {
            break;
        }
    }
    batch
}

/// Resolves a batch and commits the results. A letter that cannot be resolved delays only its own queue, and fails the
/// call only if no other letter was resolved.
async fn propose(broker: &Broker, reader: &Reader, batch: Vec<(Referral, Stored)>) -> Result<(), Failure> {
    broker.owners().catch_up_with_users().await?;
    let mut commits = Vec::with_capacity(batch.len());
    let mut failed = None;
    for (referral, stored) in batch {
        let queue = referral.ticket.queue;
        if failed.as_ref().is_some_and(|(failed_queue, _)| *failed_queue == queue) {
            continue;
        }
        match resolve(broker, reader, &referral, &stored).await {
            Ok(resolution) => {
                let operation = Operation::Resolve(referral.ticket, Box::new(resolution));
                commits.push(broker.replica().propose_operation_for(Submitter::Store, operation, None).await?);
            }
            Err(failure) => failed = Some((queue, failure)),
        }
    }
    if let Some((_, failure)) = failed.filter(|_| commits.is_empty()) {
        return Err(failure);
    }
    for commit in commits {
        commit.done().await?;
    }
    Ok(())
}

async fn resolve(
    broker: &Broker,
    reader: &Reader,
    referral: &Referral,
    stored: &Stored,
) -> Result<Resolution, Failure> {
    let blob = stored.content().await?;
    let Message { from, publish, .. } =
        stored.decode(&blob).ok_or_else(|| Failure::other("a stored message is malformed"))?;
    let original = StoredMessage { message: publish, annex: stored.annex(&blob, Some(reader)) };
    let (mut origin, priority) = reader.origin(&original);
    let Some(key) = &referral.key else {
        broker.replica().read(|state| origin.headers.retain(|name, _| state.is_routing_header(name)));
        return Ok(Resolution::Origin(origin, priority));
    };

    let Provenance { is_relayed, mqtt_key, .. } = referral.letter.provenance();
    // The routing key of a message from MQTT may be truncated, so the full key is rebuilt from its topic.
    let first_key: Box<str> =
        if original.annex.is_empty() { original.message.topic.replace('/', ".").into() } else { origin.key };
    let read_key: Option<Box<str>> = is_relayed.then(|| mqtt_key.unwrap_or(first_key));
    if !broker.owners().may_dead_letter(&referral.creator, key, read_key.as_deref())? {
        return Ok(Resolution::Forbidden);
    }
    let is_valid =
        |publish: &Publish| validate(publish, broker.settings().backend_may_use_control_characters()).is_ok();
    let Some(publish) = reader.to_mqtt(original, key).filter(is_valid) else { return Ok(Resolution::Allowed(None)) };
    let message = Message::new(from, publish.create_time(broker.replica().log.now()));
    broker.publisher().prepare_dead_letter(Arc::new(message)).await.map(Resolution::Allowed)
}
