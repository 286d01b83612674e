//! The node, its configuration and its users.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use ciqadamq::EmbeddedNode;
use ciqadamq_auth::{HashParams, HashPool};
use ciqadamq_core::{Command, PasswordHashing as _, Secret, UserId, Username};
use ciqadamq_tests::{free_addresses, random_token, request};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub const DEVICES_PER_USER: usize = 3;
/// The superuser of the publishers.
pub const BACKEND: &str = "backend";
/// The user of the chat, which takes no part in the load.
pub const BYSTANDER: &str = "bystander";
/// With the default cost, the first logins of a million devices would take an hour.
const CHEAP_HASH: HashParams = HashParams { m_cost: 8, t_cost: 1, p_cost: 1 };
const CREATIONS_AT_ONCE: usize = 512;

pub struct Site {
    pub node: EmbeddedNode,
    pub api: Api,
    /// The password of all users.
    pub password: String,
    dir: TempDir,
}

#[derive(Clone)]
pub struct Api {
    addr: SocketAddr,
    token: String,
}

impl Site {
    /// Starts the node, and creates the users of so many devices within `limit`.
    pub fn start(devices: usize, limit: Duration) -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        let [mqtt, addr]: [SocketAddr; 2] = free_addresses();
        let token = random_token();
        let settings = format!(
            "log = 'warn'
            mqtt.tcp_addr = '{mqtt}'
            mqtt.ws_addr = ''
            mqtt.close_when_unavailable = false
            api.addr = '{addr}'
            api.token = '{token}'
            db.url = 'sled://{dir}/data/users'
            auth.pepper = '{pepper}'
            auth.argon2.m_cost = {m_cost}
            auth.argon2.t_cost = {t_cost}",
            dir = dir.path().display(),
            pepper = random_token(),
            m_cost = CHEAP_HASH.m_cost,
            t_cost = CHEAP_HASH.t_cost,
        );
        let node = EmbeddedNode::start(&settings)?;
        let site = Self { node, api: Api { addr, token }, password: random_token(), dir };
        let creating = async { timeout(limit, site.create_users(devices.div_ceil(DEVICES_PER_USER))).await? };
        site.node.runtime().block_on(creating).context("cannot create the users")?;
        Ok(site)
    }

    /// Drains the node, and returns its directory.
    pub fn stop(self) -> anyhow::Result<TempDir> {
        self.node.drain()?;
        Ok(self.dir)
    }

    async fn create_users(&self, count: usize) -> anyhow::Result<()> {
        let pool = HashPool::start(1, 1, Duration::from_secs(60), CHEAP_HASH)?;
        let hash = pool.hash(Secret::new(self.password.as_str())).await?;
        let mut pending: JoinSet<anyhow::Result<()>> = JoinSet::new();
        for name in (0..count).map(username).chain([BACKEND.into(), BYSTANDER.into()]) {
            let command = Command::Create {
                username: Username::new(&name)?,
                userid: UserId::new(&name)?,
                password: hash.clone(),
                superuser: name == BACKEND,
                admin: false,
            };
            let users = self.node.users();
            pending.spawn(async move { users.execute(command).await.map(drop).map_err(Into::into) });
            if pending.len() >= CREATIONS_AT_ONCE
                && let Some(created) = pending.join_next().await
            {
                created??;
            }
        }
        pending.join_all().await.into_iter().collect()
    }
}

impl Api {
    /// Reads all metrics, and returns the number of connections.
    pub fn scrape(&self) -> anyhow::Result<usize> {
        let bearer = format!("Bearer {}", self.token);
        let response = request(self.addr, "GET", "/metrics", &[("Authorization", &bearer)], None)
            .map_err(|error| anyhow!("cannot read /metrics: {error:?}"))?;
        ensure!(response.status == 200, "/metrics returned status {}", response.status);
        let page = response.text();
        let value = page.lines().find_map(|line| line.strip_prefix("ciqadamq_connections "));
        Ok(value.context("/metrics has no ciqadamq_connections")?.parse()?)
    }
}

/// The name of a user, which is also its userid.
pub fn username(user: usize) -> String {
    format!("user-{user}")
}

pub fn private_topic(userid: &str) -> String {
    format!("chat/{userid}/m/all")
}
