//! One node of our broker, with a declared group or an HTTP group.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::http::WebBackend;
use super::load::{PAYLOAD, Publisher, Server, key};
use super::{Args, Queue, Scenario, Variant};
use crate::broker::Setup;
use crate::mqtt::{Connection, Session};
use crate::scale::backend::{Backend, Message};
use crate::scale::device::consume;
use crate::scale::results::Results;
use crate::scale::site::{DEVICES, Site, userid};
use crate::transport::Transport;

pub const FILTER: &str = "$share/workers/chatsync/+";
const GROUP_PATH: &str = "/api/v1/groups/workers%2Fchatsync%2F%2B";
/// No timed scenario fills this store.
const LARGE_STORE_MESSAGES: u32 = 50_000_000;
const CALM: Duration = Duration::from_secs(2);

pub struct Own {
    pub site: Site,
    variant: Variant,
    web_backend: Option<WebBackend>,
}

pub struct Sender {
    connection: Backend,
    topic: String,
    has_keys: bool,
}

impl Own {
    pub async fn start(
        args: &Args,
        scenario: Scenario,
        variant: Variant,
        results: &mut Results,
    ) -> anyhow::Result<Self> {
        let binary = args.binary.canonicalize().with_context(|| format!("cannot find `{}`", args.binary.display()))?;
        // A group may fill three quarters of the store.
        let store_messages = if scenario == Scenario::Backlog { args.messages * 7 / 5 } else { LARGE_STORE_MESSAGES };
        let keys = if variant.has_keys { args.messages } else { 0 };
        let mut mqtt = format!(
            "msg_max_msgs = {store_messages}\nmsg_max_bytes = \"20GB\"\nidempotency_keys = {keys}\n\
             [limits]\npublish_messages_per_sec = 0\ninput_messages_per_user = {store_messages}\n\
             [acl]\npublish_topics = [\"chatsync/{{userid}}\"]\n"
        );
        let web_backend = if variant.queue == Queue::Http { Some(WebBackend::bind(args).await?) } else { None };
        if let Some(backend) = &web_backend {
            mqtt += &backend.section(args)?;
        }
        let setup = Setup { own: Some(binary), mqtt, ..Setup::of(0) };
        let site = Site::start(&setup, usize::from(args.senders) * DEVICES, userid, results).await?;
        let own = Self { site, variant, web_backend };
        if own.web_backend.is_none() {
            own.call_group("PUT", "", if variant.queue == Queue::Work { r#"{"work": {}}"# } else { "{}" }).await?;
        }
        Ok(own)
    }

    async fn call_group(&self, method: &str, below: &str, body: &str) -> anyhow::Result<Value> {
        let response = self.site.broker.apis[0].request(&format!("{method} {GROUP_PATH}{below}"), body).await?;
        ensure!(matches!(response.status, 200 | 201), "{method} {GROUP_PATH}{below} failed: {}", response.body);
        Ok(serde_json::from_str(&response.body)?)
    }
}

impl Server for Own {
    type Publisher = Sender;

    fn pid(&self) -> u32 {
        self.site.broker.pids()[0]
    }

    fn has_keys(&self) -> bool {
        self.variant.has_keys
    }

    fn web_backend(&self) -> Option<&WebBackend> {
        self.web_backend.as_ref()
    }

    async fn publisher(&self, user: Option<usize>) -> anyhow::Result<Sender> {
        let login = user.map_or_else(|| self.site.backend.clone(), |user| self.site.login(user));
        let connection = Backend::connect(self.site.addr(0), &login).await?;
        let topic = format!("chatsync/{}", userid(user.unwrap_or_default()));
        Ok(Sender { connection, topic, has_keys: self.has_keys() })
    }

    async fn work(&self, worker: u16, handled: &Cell<usize>) -> anyhow::Result<()> {
        let client_id = format!("worker-{worker}");
        let login = Some(&self.site.backend);
        let mut connection =
            Connection::open_with(self.site.addr(0), Transport::Tcp, Session::Persistent, &client_id, login).await?;
        connection.subscribe(FILTER, 1).await?;
        let count = |_: &[u8]| {
            handled.set(handled.get() + 1);
            Ok(())
        };
        consume(connection, count).await
    }

    async fn stored(&self) -> anyhow::Result<usize> {
        let page = self.call_group("GET", "/messages?limit=1", "").await?;
        Ok(page["total"].as_u64().context("the list of messages has no total")? as usize)
    }

    async fn finish_fill(&mut self, results: &Results) -> anyhow::Result<()> {
        self.site.settle(CALM, results).await
    }
}

impl Publisher for Sender {
    async fn queue(&mut self, number: usize) -> anyhow::Result<()> {
        let message = Message::new(&self.topic, &PAYLOAD);
        if self.has_keys {
            self.connection.queue_with_key(&message, &key(number)).await
        } else {
            self.connection.queue(&message).await
        }
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.connection.flush().await
    }
}
