//! What a real site has beside its healthy queues: leftovers, a backend with narrow rights, and one login for a fleet.

use std::cell::Cell;
use std::fs;

use anyhow::Context as _;
use serde_json::json;

use super::binder::Binder;
use super::{Args, text};
use crate::mqtt::Login;
use crate::scale::backend::{Backend, Message};
use crate::scale::device::consume;
use crate::scale::ledger::{join_group, resume_worker, wait_for_all};
use crate::scale::results::Results;
use crate::scale::site::{Site, userid};

/// The start of the fleet's messages.
const LABEL: &str = "fleet";
const FLEET_CONNECTIONS: usize = 10;
/// Messages that one connection sends before it waits for their acknowledgements.
const BATCH: usize = 20;

/// Leaves a group and two queues that nobody reads. The login that has declared one of them is replaced.
pub async fn leave_leftovers(site: &Site) -> anyhow::Result<()> {
    drop(join_group(site, "forgotten", "chatsync/+").await?);
    declare(site, &site.backend, "receipts", "$events.delivered.*").await?;
    for username in ["app-old", "app-new"] {
        let login = import_narrow_backend(site, username).await?;
        declare(site, &login, "app.archive", "chatsync.*").await?;
        if username == "app-old" {
            site.broker.apis[0].delete_user(username).await?;
        }
    }
    Ok(())
}

/// The fleet's messages pile up in the leftovers. The `worker` must get all of them, and none may be refused.
pub async fn run_fleet(args: &Args, site: &Site, worker: &str, results: &mut Results) -> anyhow::Result<()> {
    let missing = Cell::new(args.fleet_messages);
    let count = |payload: &[u8]| {
        if payload.starts_with(LABEL.as_bytes()) {
            missing.set(missing.get().checked_sub(1).context("a message of the fleet was repeated")?);
        }
        Ok(())
    };
    let worker = resume_worker(site, worker).await?;
    let work = async {
        send_as_fleet(args, site).await.context("the fleet cannot send its messages")?;
        wait_for_all(|| missing.get(), results).await
    };
    tokio::select! {
        outcome = consume(worker, count) => outcome?,
        outcome = work => outcome?,
    }
    results.record("fleet_arrived", (args.fleet_messages - missing.get()) as f64)
}

async fn send_as_fleet(args: &Args, site: &Site) -> anyhow::Result<()> {
    let user = args.fleet_user();
    let mut connections = Vec::new();
    for node in 0..FLEET_CONNECTIONS {
        connections.push(Backend::connect(site.addr(node), &site.login(user)).await?);
    }
    let topic = format!("chatsync/{}", userid(user));
    for number in 0..args.fleet_messages {
        let connection = &mut connections[number / BATCH % FLEET_CONNECTIONS];
        connection.queue(&Message::new(&topic, &text(LABEL))).await?;
        if (number + 1).is_multiple_of(BATCH) || number + 1 == args.fleet_messages {
            connection.flush().await?;
        }
    }
    Ok(())
}

async fn import_narrow_backend(site: &Site, username: &str) -> anyhow::Result<Login> {
    let login = Login { username: username.into(), password: site.backend.password.clone() };
    let definitions = json!({
        "users": [{"name": username, "password": login.password, "tags": []}],
        "permissions": [{"user": username, "vhost": "/", "configure": "app.*", "write": ".*", "read": ".*"}],
        "topic_permissions": [{"user": username, "vhost": "/", "exchange": "amq.topic", "write": ".*", "read": ".*"}],
    });
    fs::write(site.file("definitions.json"), definitions.to_string())?;
    site.command(&["import", "rabbitmq", "definitions.json", "--unrestricted", username]).await?;
    Ok(login)
}

async fn declare(site: &Site, login: &Login, queue: &str, key: &str) -> anyhow::Result<()> {
    let mut binder = Binder::connect(site.broker.amqp_addr(0), login).await?;
    let is_done = binder.declare_durable(queue).await? && binder.bind(key).await?;
    is_done.then_some(()).with_context(|| format!("a limit has refused the queue `{queue}`"))
}
