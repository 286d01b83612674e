//! Converts clients' sessions and their queues.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::num::NonZeroU16;

use ciqadamq_codec::{Decoder, decode_connection, encode_details, to_subscription};
use ciqadamq_core::{Revision, is_valid_filter};
use ciqadamq_session_state::{self as state, Import, ImportedDelivery, ImportedSession, QoS, Will};
use rmqtt::types::{ConnectInfo, Id};
use tracing::error;

use super::{Emit, OldStore};
use crate::clock::now;
use crate::records::{MessageId, SessionRecord, SessionState, Stage};
use crate::subscription::decode_subscription;

/// No version had more stored messages in flight for one session.
const IN_FLIGHT_MAX: usize = 32_768;

/// The messages emitted so far, each with the Subscription Identifiers that its content had.
type Emitted = HashMap<MessageId, Vec<u32>>;

impl OldStore {
    pub(super) fn clients(&self, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        let (mut decoder, mut emitted) = (Decoder::default(), Emitted::new());
        for saved in self.store.sessions() {
            let record = &saved.record;
            let has_ended = !record.will_pending && record.expires_at().is_some_and(|at| at <= now());
            // An arriving session is incomplete, and its previous node still has all of it.
            if record.is_internal() || record.arriving || has_ended {
                continue;
            }
            let Some(info) = self.connection(record) else {
                error!(client_id = record.client_id, "session cannot be read and is not imported");
                continue;
            };
            for owed in saved.queue.iter().filter(|owed| owed.holds_message()) {
                if let Entry::Vacant(entry) = emitted.entry(owed.message)
                    && let Some(ids) = self.queued(owed.message, &mut decoder, emit)?
                {
                    entry.insert(ids);
                }
            }
            emit(Import::Session(session(saved, &info, &emitted)?))?;
            if info.clean_start() {
                emit(Import::CleanStart(record.client_id.as_str().into()))?;
            }
        }
        Ok(())
    }

    fn connection(&self, record: &SessionRecord) -> Option<ConnectInfo> {
        if !record.connection.is_empty() {
            return decode_connection(&record.connection);
        }
        // The session had arrived from another node, and its client's login had not finished.
        let username = record.owner.username.as_deref().map(Into::into);
        Some(Id::new(self.node, 0, None, None, record.client_id.as_str().into(), username).into())
    }

    /// Emits a message. If it moved here with its session, its content has the Subscription Identifiers.
    fn queued(
        &self,
        number: MessageId,
        decoder: &mut Decoder,
        emit: &mut Emit<'_>,
    ) -> anyhow::Result<Option<Vec<u32>>> {
        let read = self.store.message(number).and_then(|bytes| decoder.message(&bytes));
        let Some(((from, mut publish), expires_at)) = read.zip(self.store.expires_at(number)) else {
            error!(number, "queued message cannot be read and is not imported");
            return Ok(None);
        };
        let ids = publish.properties.iter_mut().flat_map(|properties| properties.subscription_ids.drain(..));
        let ids = ids.map(u32::from).collect();
        emit(Import::Message { number, message: self.message(&from, publish)?, expires_at })?;
        Ok(Some(ids))
    }
}

fn session(saved: &SessionState, info: &ConnectInfo, emitted: &Emitted) -> anyhow::Result<ImportedSession> {
    let record = &saved.record;
    let will = info.last_will().filter(|_| record.will_pending).map(|will| Will {
        delay_secs: will.will_delay_interval().unwrap_or_default().as_secs().try_into().unwrap_or(u32::MAX),
        content: record.connection.as_slice().into(),
    });
    let mut subscriptions = Vec::new();
    for (key, options) in &saved.subscriptions {
        match decode_subscription(key, options).filter(|stored| is_valid_filter(&stored.topic_filter).is_ok()) {
            Some(stored) => subscriptions.push(to_subscription(&stored)),
            None => error!(client_id = record.client_id, key, "subscription is invalid and is not imported"),
        }
    }
    subscriptions.sort_by(|a, b| a.key.cmp(&b.key));
    let inbound = saved.inbound.iter().filter_map(|it| Some((NonZeroU16::new(it.packet_id)?, (it.hash >> 32) as u32)));
    Ok(ImportedSession {
        client_id: record.client_id.as_str().into(),
        owner: state::Owner {
            username: record.owner.username.as_deref().unwrap_or_default().into(),
            userid: record.owner.userid.as_deref().map(Into::into),
            login: Revision(record.owner.login),
        },
        details: encode_details(info)?.as_slice().into(),
        is_leaving: record.leaving.is_some(),
        created_at: record.created_at,
        connected_at: info.id().create_time.min(record.disconnected_at.unwrap_or(i64::MAX)),
        disconnected_at: record.disconnected_at,
        expiry_secs: record.expiry_secs,
        will,
        subscriptions,
        queue: queue(saved, emitted),
        inbound: inbound.collect(),
    })
}

fn queue(saved: &SessionState, emitted: &Emitted) -> Vec<ImportedDelivery> {
    // Sending stopped at the first message whose Packet Identifier was still in use.
    let mut used = HashSet::new();
    let sendable = saved.queue.iter().take(IN_FLIGHT_MAX).take_while(|owed| used.insert(owed.packet_id())).count();
    let deliveries = saved.queue.iter().enumerate().filter_map(|(at, owed)| {
        let ids: &[u32] = if owed.holds_message() { emitted.get(&owed.message)? } else { &[] };
        Some(ImportedDelivery {
            number: owed.message,
            packet_id: NonZeroU16::new(owed.packet_id())?,
            stage: match owed.stage {
                Stage::Queued if owed.perhaps_sent && at < sendable => state::Stage::PerhapsSent,
                Stage::Queued => state::Stage::Queued,
                Stage::Sent => state::Stage::Sent,
                Stage::Received => state::Stage::Received,
            },
            qos: if owed.qos == 2 { QoS::ExactlyOnce } else { QoS::AtLeastOnce },
            retain: owed.retain,
            subscription_ids: owed.subscription_ids.as_deref().unwrap_or(ids).into(),
        })
    });
    deliveries.collect()
}
