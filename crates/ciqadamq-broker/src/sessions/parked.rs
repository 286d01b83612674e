//! Keeps rmqtt's objects of offline sessions for rmqtt-session-storage, which deletes a session when its object is dropped.

use std::sync::Arc;

use rmqtt::types::{ClientId, DashMap};

use crate::base::env::Env;
use crate::replica::Replica;
use crate::replica::view::View;
use crate::sessions::session::EngineSession;

/// The parked objects, at most one for each Client Identifier. There are none unless rmqtt-session-storage runs.
pub(crate) struct Parked {
    env: Arc<Env>,
    replica: Arc<Replica>,
    objects: DashMap<ClientId, EngineSession>,
}

impl Parked {
    pub(crate) fn new(env: Arc<Env>, replica: Arc<Replica>) -> Self {
        Self { env, replica, objects: DashMap::default() }
    }

    pub(crate) fn client_ids(&self) -> Vec<ClientId> {
        self.objects.iter().map(|engine| engine.key().clone()).collect()
    }

    pub(crate) fn park(&self, engine: &EngineSession) {
        if self.env.scx().plugins.is_active("rmqtt-session-storage") {
            self.objects.insert(engine.id.client_id.clone(), engine.clone());
        }
    }

    /// Drops the objects of sessions that have ended or have a newer connection.
    pub(crate) fn release_parked(&self) {
        let ids: Vec<_> = self.objects.iter().map(|engine| engine.id.clone()).collect();
        for id in ids {
            if self
                .replica
                .read(|state| state.session(&id.client_id).map(View::brief))
                .is_none_or(|view| view.id() != id)
            {
                self.objects.remove_if(&id.client_id, |_, engine| engine.id == id);
            }
        }
    }
}
