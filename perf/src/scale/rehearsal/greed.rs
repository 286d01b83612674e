//! Three ordinary users who take all that they may.

use std::cell::Cell;

use anyhow::ensure;

use super::binder::Binder;
use super::{Args, text};
use crate::mqtt::{self, ANSWER, Connection, Session, within};
use crate::scale::backend::{Backend, Message};
use crate::scale::results::Results;
use crate::scale::site::{Site, userid};
use crate::transport::Transport;

/// Their numbers follow those of the other users.
pub const USERS: usize = 3;
/// The start of their messages.
pub const LABEL: &str = "flood";
const BATCH: usize = 100;
/// The most that the broker allows an ordinary user.
const QUEUES_PER_CONNECTION: usize = 16;
/// A flood of this size must have been refused.
const FLOOD_MAX: usize = 1_000_000;

/// Runs the users at least until `is_done` is set. Returns the number of their acknowledged messages.
pub async fn run(args: &Args, site: &Site, is_done: &Cell<bool>, results: &Results) -> anyhow::Result<Greed> {
    let hoarder = args.users() + 1;
    let binder = args.users() + 2;
    let count = usize::from(args.wide_messages);
    let hoard = async {
        let subscriptions = subscribe_until_refused(site, hoarder).await?;
        results.note(&format!("one user has made {subscriptions} shared subscriptions"));
        publish_until(site, hoarder, |sent, _| sent >= count).await
    };
    let bind = async {
        let (_connections, bindings) = bind_until_refused(site, binder).await?;
        results.note(&format!("one user has made {bindings} bindings"));
        publish_until(site, binder, |sent, _| sent >= count).await
    };
    let flood = publish_until(site, args.users(), |_, refused| is_done.get() && refused > 0);
    let all: [Greed; USERS] = tokio::try_join!(hoard, bind, flood)?.into();
    Ok(Greed {
        accepted: all.iter().map(|user| user.accepted).sum(),
        refused: all.iter().map(|user| user.refused).sum(),
    })
}

/// The results of their messages to the backend.
pub struct Greed {
    pub accepted: usize,
    pub refused: usize,
}

/// Joins shared groups that match the user's own messages, until even a new session may join none.
async fn subscribe_until_refused(site: &Site, user: usize) -> anyhow::Result<usize> {
    let login = site.login(user);
    let mut count = 0;
    loop {
        let before = count;
        let name = format!("hoarder-{count}");
        let mut session =
            Connection::open_with(site.addr(2), Transport::Tcp, Session::Persistent, &name, Some(&login)).await?;
        loop {
            let granted = join_groups(&mut session, user, count).await?;
            count += granted;
            if granted < BATCH {
                break;
            }
        }
        if count == before {
            ensure!(count > 0, "a user may join no group");
            return Ok(count);
        }
    }
}

/// Binds queues to the user's own messages until its account is full. Returns their connections and their number.
async fn bind_until_refused(site: &Site, user: usize) -> anyhow::Result<(Vec<Binder>, usize)> {
    let key = format!("*.{}.#", userid(user));
    let mut connections = Vec::new();
    let mut count = 0;
    loop {
        let mut connection = Binder::connect(site.broker.amqp_addr(2), &site.login(user)).await?;
        let limit = count + QUEUES_PER_CONNECTION;
        while count < limit && connection.declare_queue().await? && connection.bind(&key).await? {
            count += 1;
        }
        connections.push(connection);
        if count < limit {
            ensure!(count > 0, "a user may bind no queue");
            return Ok((connections, count));
        }
    }
}

/// Asks for a batch of groups in one packet, and returns how many were granted.
async fn join_groups(session: &mut Connection, user: usize, first: usize) -> anyhow::Result<usize> {
    let mut body = vec![0, 1];
    for group in first..first + BATCH {
        mqtt::put(&mut body, format!("$share/g{group}/+/{}/#", userid(user)).as_bytes());
        body.push(1);
    }
    let mut packet = Vec::new();
    mqtt::frame(0x82, &body, &mut packet);
    within(ANSWER, session.send(&packet)).await?;
    let suback = within(ANSWER, session.next()).await?;
    ensure!(suback.kind() == mqtt::SUBACK, "SUBSCRIBE was answered with type {}", suback.kind());
    Ok(suback.body.iter().skip(2).filter(|code| **code == 1).count())
}

/// `is_enough` gets the numbers of the sent and of the refused messages.
async fn publish_until(site: &Site, user: usize, is_enough: impl Fn(usize, usize) -> bool) -> anyhow::Result<Greed> {
    let mut client = Backend::connect(site.addr(2), &site.login(user)).await?.counting_refusals();
    let topic = format!("chatsync/{}", userid(user));
    let payload = text(LABEL);
    let mut sent = 0;
    while !is_enough(sent, client.refused()) {
        ensure!(sent < FLOOD_MAX || client.refused() > 0, "the broker does not refuse a flood");
        for _ in 0..BATCH {
            client.queue(&Message::new(&topic, &payload)).await?;
        }
        client.flush().await?;
        sent += BATCH;
    }
    Ok(Greed { accepted: sent - client.refused(), refused: client.refused() })
}
