//! The backend as an MQTT worker. Like `examples/chat`, it has a connection for each work queue and one for its publishes.

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::Mutex;

use super::app::{App, Item, Outlet, Reply};
use super::stage::Tasks;
use crate::mqtt::{self, Connection};
use crate::scale::backend::{Backend, Message, correlation_data, user_property};
use crate::scale::site::Site;

/// The filters of the HTTP group that `init` writes.
const FILTERS: [&str; 5] =
    ["chatsync/+", "$events/offline/+", "$events/delivered/+", "$events/presence/+", "$events/dropped/+"];

/// The publishing connection. The replies that come while it awaits the broker go out together.
struct Publisher {
    connection: Mutex<Backend>,
    waiting: RefCell<Vec<Reply>>,
}

/// Declares the work queues, and reads them in `tasks`.
pub async fn start(site: &Site, app: &Rc<App>, tasks: &mut Tasks) -> anyhow::Result<()> {
    let connection = Mutex::new(Backend::connect(site.addr(0), &site.backend).await?);
    let publisher = Rc::new(Publisher { connection, waiting: RefCell::default() });
    for (number, filter) in FILTERS.iter().enumerate() {
        let group = format!("workers/{filter}");
        let route = format!("PUT /api/v1/groups/{}", group.replace('/', "%2F").replace('+', "%2B"));
        let response = site.broker.apis[0].request(&route, r#"{"work": {}}"#).await?;
        ensure!(response.status == 201, "{route} failed: {}", response.body);
        let mut connection = Connection::open(site.addr(0), &format!("worker-{number}"), Some(&site.backend)).await?;
        connection.subscribe(&format!("$share/{group}"), 1).await?;
        tasks.spawn_local(work(connection, app.clone(), publisher.clone()));
    }
    Ok(())
}

/// Handles the messages concurrently, and acknowledges them in their order (MQTT 3.1.1 §4.6). It ends only with an error.
async fn work(mut connection: Connection, app: Rc<App>, publisher: Rc<Publisher>) -> anyhow::Result<()> {
    let handle = async |item: Item, packet_id: [u8; 2]| app.handle(vec![item], &*publisher).await.map(|()| packet_id);
    let mut running = FuturesOrdered::new();
    let mut pubacks = Vec::new();
    loop {
        tokio::select! {
            // The messages that arrive together are acknowledged together.
            biased;
            packet = connection.next() => {
                let (item, packet_id) = read(&packet.context("a worker has lost its connection")?)?;
                running.push_back(handle(item, packet_id));
            }
            Some(first) = running.next() => {
                let others = std::iter::from_fn(|| running.next().now_or_never().flatten());
                for packet_id in std::iter::once(first).chain(others) {
                    mqtt::acknowledge(mqtt::PUBACK, packet_id?, &mut pubacks);
                }
            }
        }
        if !pubacks.is_empty() {
            connection.send(&pubacks).await?;
            pubacks.clear();
        }
    }
}

fn read(packet: &mqtt::Packet<'_>) -> anyhow::Result<(Item, [u8; 2])> {
    ensure!(packet.kind() == mqtt::PUBLISH, "a worker got a packet of type {}", packet.kind());
    let (packet_id, payload) = packet.message()?;
    let item = Item { topic: packet.topic()?.into(), body: serde_json::from_slice(payload)? };
    Ok((item, packet_id.context("a message arrived at QoS 0")?))
}

impl Outlet for Publisher {
    async fn publish(&self, replies: Vec<Reply>) -> anyhow::Result<()> {
        self.waiting.borrow_mut().extend(replies);
        // The lock is held until the broker has responded. A caller whose replies another has taken thus waits for them.
        let mut connection = self.connection.lock().await;
        for reply in self.waiting.take() {
            let mut properties = correlation_data(reply.id.as_bytes());
            if let Some([name, value]) = reply.user_property() {
                properties.extend(user_property(name, value));
            }
            properties.extend(user_property("x-userids", &reply.userids().join(",")));
            properties.extend(user_property("x-idempotency-key", &reply.idempotency_key()));
            let topic = reply.topic();
            let message = Message { qos: 2, ..Message::new(&topic, reply.payload.as_bytes()) };
            connection.queue_with(&message, properties).await?;
        }
        connection.flush().await
    }
}
