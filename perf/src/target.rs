//! Prepares a broker for one measurement and cleans up afterwards, whether this tool starts the broker or not.

use std::rc::Rc;

use anyhow::Context as _;

use crate::broker::{Broker, Kind, Setup};
use crate::external::{Access, External};
use crate::load::{Clients, Fleet};
use crate::process;
use crate::users::Users;

/// A broker to measure.
pub enum Target {
    /// Started afresh for each measurement.
    Managed(Kind),
    External(External),
}

/// The broker during one measurement.
pub struct Instance {
    /// Empty if unknown.
    pub version: String,
    pub nodes: usize,
    /// Empty if unknown.
    pub pids: Vec<u32>,
}

impl Target {
    /// The name in charts and files.
    pub fn name(&self) -> &str {
        match self {
            Self::Managed(kind) => kind.name(),
            Self::External(external) => &external.name,
        }
    }

    /// Whether to measure at this QoS. An external broker that grants less fails the measurement.
    pub fn grants(&self, qos: u8) -> bool {
        match self {
            Self::Managed(kind) => qos <= kind.qos_max(),
            Self::External(_) => true,
        }
    }

    /// Runs `work` with a ready broker and an empty fleet. Cleans up even if `work` fails.
    pub async fn measure<T>(
        &self,
        setup: &Setup,
        clients: Clients,
        work: impl AsyncFnOnce(&Instance, &mut Fleet) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let broker = match self {
            Self::Managed(kind) => Broker::start(*kind, setup).await?,
            Self::External(external) => return measure_external(external, setup, clients, work).await,
        };
        let instance = Instance { version: broker.version.clone(), nodes: setup.nodes.into(), pids: broker.pids() };
        let result = work(&instance, &mut Fleet::new(&broker.listeners, &broker.users, clients)?).await?;
        broker.stop().await?;
        Ok(result)
    }
}

async fn measure_external<T>(
    external: &External,
    setup: &Setup,
    clients: Clients,
    work: impl AsyncFnOnce(&Instance, &mut Fleet) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let External { listeners, pids, access, .. } = external;
    if let Some((_, load)) = &setup.cores {
        process::pin(load);
    }
    let users = Users::anonymous(setup.devices_per_user).with_unique_names();
    let users = Rc::new(match access {
        Access::Anonymous => users,
        Access::Account(login) => users.with_account(login, setup.users),
        Access::Api(api) => users.create(api, setup.users).await?,
    });
    let instance = Instance { version: String::new(), nodes: listeners.tcp.len(), pids: pids.clone() };
    let mut fleet = Fleet::new(listeners, &users, clients)?;
    let result = work(&instance, &mut fleet).await;
    let mut cleanup = fleet.end_sessions().await.context("cannot end the persistent sessions");
    if let Access::Api(api) = access {
        cleanup = users.delete(api).await.and(cleanup);
    }
    if let Err(error) = cleanup {
        users.warn_of_leftovers(&error);
    }
    result
}
