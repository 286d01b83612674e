//! What the backend does with texts and events. It follows `examples/chat-http`, with a wait in place of the database and
//! the push service.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::ledger::{Channel, Ledger, Step};
use super::people::user_of;
use crate::scale::site::uuid;

/// A text or an event, as the broker has sent it.
pub struct Item {
    pub topic: String,
    pub body: Value,
}

/// A message to publish at QoS 2.
pub struct Reply {
    pub channel: Channel,
    pub users: Range<usize>,
    pub payload: String,
    /// The text's id, which goes into the Correlation Data, so that the ledger knows the text of each event.
    pub id: String,
    /// The userid of the text's sender.
    pub from: String,
}

/// The way in which the backend publishes.
pub trait Outlet {
    /// Returns when the broker has stored the messages.
    async fn publish(&self, replies: Vec<Reply>) -> anyhow::Result<()>;
}

/// What the backend has done since its start.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub requests: usize,
    pub ignored_requests: usize,
    pub publish_calls: usize,
    pub presence_events: usize,
}

pub struct App {
    wait: Duration,
    ledger: Rc<Ledger>,
    counts: Cell<Counts>,
}

/// The work for one request.
#[derive(Default)]
struct Work {
    replies: Vec<Reply>,
    has_push: bool,
    presence_events: usize,
    /// With the numbers of their texts.
    steps: Vec<(usize, Step)>,
}

impl App {
    pub fn new(wait: Duration, ledger: Rc<Ledger>) -> Self {
        Self { wait, ledger, counts: Cell::default() }
    }

    pub fn counts(&self) -> Counts {
        self.counts.get()
    }

    /// Handles the items of a request together: with one wait unless it ignores them all, and at most one call to publish.
    pub async fn handle(&self, items: Vec<Item>, outlet: &impl Outlet) -> anyhow::Result<()> {
        let mut work = Work::default();
        for item in items {
            work.add(&item).with_context(|| format!("the backend got {} on `{}`", item.body, item.topic))?;
        }
        let has_replies = !work.replies.is_empty();
        let is_used = has_replies || work.has_push;
        if is_used && !self.wait.is_zero() {
            tokio::time::sleep(self.wait).await;
        }
        if has_replies {
            outlet.publish(work.replies).await?;
        }
        self.counts.update(|counts| Counts {
            requests: counts.requests + 1,
            ignored_requests: counts.ignored_requests + usize::from(!is_used),
            publish_calls: counts.publish_calls + usize::from(has_replies),
            presence_events: counts.presence_events + work.presence_events,
        });
        work.steps.into_iter().try_for_each(|(number, step)| self.ledger.take(number, step))
    }
}

impl Work {
    fn add(&mut self, item: &Item) -> anyhow::Result<()> {
        match item.topic.rsplit_once('/') {
            Some(("chatsync", sender)) => self.route(sender, &item.body),
            Some(("$events/delivered", userid)) => self.tick(user_of(userid)?, &item.body),
            Some(("$events/offline", userid)) => self.push(user_of(userid)?, &item.body),
            Some(("$events/presence", _)) => {
                self.presence_events += 1;
                Ok(())
            }
            _ => bail!("no such event is expected"),
        }
    }

    fn route(&mut self, from: &str, body: &Value) -> anyhow::Result<()> {
        let id = field(body, "id")?;
        let mut message = body.clone();
        message["from"] = from.into();
        let reply =
            |channel, users| Reply { channel, users, payload: message.to_string(), id: id.into(), from: from.into() };
        if let Some(room) = body.get("room") {
            let (first, end) = serde_json::from_value(room.clone())?;
            self.replies.push(reply(Channel::Room, first..end));
        } else {
            self.replies.push(reply(Channel::Sent, only(from)?));
            self.replies.push(reply(Channel::Inbox, only(field(body, "to")?)?));
        }
        self.steps.push((id.parse()?, Step::Route));
        Ok(())
    }

    /// Only the receipt of a private text causes a tick.
    fn tick(&mut self, user: usize, receipt: &Value) -> anyhow::Result<()> {
        let id = field(receipt, "correlation_data")?;
        let channel = Channel::of(field(receipt, "topic")?)?;
        if channel == Channel::Inbox {
            let from = receipt["user_properties"][0][1].as_str().context("the receipt names no sender")?;
            self.replies.push(Reply {
                channel: Channel::Delivered,
                users: only(from)?,
                payload: json!({"id": id}).to_string(),
                id: id.into(),
                from: from.into(),
            });
        }
        self.steps.push((id.parse()?, Step::Receipt { user, channel }));
        Ok(())
    }

    fn push(&mut self, user: usize, event: &Value) -> anyhow::Result<()> {
        let channel = Channel::of(field(event, "topic")?)?;
        self.has_push |= matches!(channel, Channel::Inbox | Channel::Room);
        self.steps.push((field(event, "correlation_data")?.parse()?, Step::Push { user, channel }));
        Ok(())
    }
}

impl Reply {
    pub fn topic(&self) -> String {
        format!("chat/{{userid}}/{}", self.channel.name())
    }

    pub fn userids(&self) -> Vec<String> {
        self.users.clone().map(uuid).collect()
    }

    pub fn idempotency_key(&self) -> String {
        format!("{}:{}", self.from, self.id)
    }

    /// The User Property from which [`Work::tick`] learns the sender.
    pub fn user_property(&self) -> Option<[&str; 2]> {
        (self.channel == Channel::Inbox).then_some(["from", &self.from])
    }
}

fn field<'a>(body: &'a Value, name: &str) -> anyhow::Result<&'a str> {
    body[name].as_str().with_context(|| format!("`{name}` is missing"))
}

fn only(userid: &str) -> anyhow::Result<Range<usize>> {
    let user = user_of(userid)?;
    Ok(user..user + 1)
}
