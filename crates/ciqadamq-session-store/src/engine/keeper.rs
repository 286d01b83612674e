//! Writes rmqtt's sessions and their messages to the store.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ciqadamq_codec::{encode_details, encode_message};
use parking_lot::RwLock;
use rmqtt::context::ServerContext;
use rmqtt::session::Session;
use rmqtt::shared::Shared;
use rmqtt::types::{ClientId, From, Id, Publish, SubRelation};

use super::Deps;
use crate::clock::now;
use crate::{Millis, Owner, Recipient, SessionNo, SessionRecord};

/// The running plugin.
pub struct SessionKeeper {
    pub(super) scx: ServerContext,
    /// rmqtt's table, without any wrapper.
    pub(super) table: Arc<dyn Shared>,
    pub(super) deps: Deps,
    /// The latest connection of each stored session.
    pub(super) sessions: RwLock<HashMap<ClientId, (Id, SessionNo)>>,
    #[allow(deprecated)]
    pub(super) shelves: OnceLock<Arc<crate::Shelves>>,
}

impl SessionKeeper {
    pub(super) fn new(scx: ServerContext, table: Arc<dyn Shared>, deps: Deps) -> Self {
        Self { scx, table, deps, sessions: RwLock::default(), shelves: OnceLock::new() }
    }

    /// Writes all pending changes and closes the store. Blocks.
    pub fn close(&self) {
        self.deps.store.close();
    }

    /// The stored session of a connection that has not been taken over.
    pub(super) fn stored(&self, id: &Id) -> Option<SessionNo> {
        self.sessions.read().get(&id.client_id).filter(|(latest, _)| latest == id).map(|(_, no)| *no)
    }

    /// Returns whether the session was stored.
    pub(super) fn end(&self, client_id: &str) -> bool {
        self.sessions.write().remove(client_id).inspect(|(_, no)| self.deps.store.end(*no)).is_some()
    }

    /// Begins, resumes or ends the stored session for a new connection. Returns whether the store has changed.
    pub(super) async fn connect(&self, session: &Session) -> anyhow::Result<bool> {
        let (store, id, info) = (&self.deps.store, &session.id, session.connect_info().await?);
        let expiry = session.fitter.session_expiry_interval(None);
        if expiry.is_zero() || info.proto_ver() < 5 && info.clean_start() {
            return Ok(self.end(&id.client_id));
        }
        let principal = self.deps.principals.get(&id.client_id);
        let record = SessionRecord {
            client_id: id.client_id.to_string(),
            owner: Owner {
                username: id.username.as_ref().map(ToString::to_string),
                userid: principal.as_ref().map(|principal| principal.userid.to_string()),
                login: principal.map_or(0, |principal| principal.login.0),
            },
            connection: encode_details(&info)?,
            created_at: session.created_at().await?,
            expiry_secs: secs(expiry),
            receive_maximum: session.fitter.max_inflight().get(),
            ..SessionRecord::default()
        };
        let no = match (session.session_present().await?, store.find(&id.client_id)) {
            (true, Some(no)) => {
                store.change(no, |old| *old = record);
                no
            }
            _ => store.begin(record),
        };
        self.sessions.write().insert(id.client_id.clone(), (id.clone(), no));
        Ok(true)
    }

    /// Commits a message for its stored recipients, if it has any, and returns the low half of its number.
    pub(super) async fn commit(
        &self,
        from: &From,
        publish: &Publish,
        to: &[SubRelation],
    ) -> anyhow::Result<Option<u32>> {
        let recipient = |(_, client_id, options, ids, _): &SubRelation| {
            Some(Recipient {
                session: self.sessions.read().get(client_id)?.1,
                qos: publish.qos.value().min(options.qos().value()),
                retain: publish.retain && options.retain_as_published() == Some(true),
                subscription_ids: ids.as_ref().map(|ids| ids.iter().map(|id| id.get()).collect()),
            })
        };
        let recipients: Vec<_> = to.iter().filter_map(recipient).filter(|recipient| recipient.qos > 0).collect();
        if recipients.is_empty() {
            return Ok(None);
        }
        let interval = publish.properties.as_ref().and_then(|properties| properties.message_expiry_interval);
        let interval = interval.map_or(u32::MAX, u32::from).min(secs(self.deps.message_expiry));
        let expires_at = publish.create_time.unwrap_or_else(now) + Millis::from(interval) * 1000;
        let (number, commit) =
            self.deps.store.publish(&encode_message(from, publish)?, expires_at, &recipients, None)?;
        commit.done().await?;
        Ok(Some(number as u32))
    }
}

pub(super) fn secs(duration: Duration) -> u32 {
    duration.as_secs().try_into().unwrap_or(u32::MAX)
}
