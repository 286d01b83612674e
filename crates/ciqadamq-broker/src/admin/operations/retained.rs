//! Lists, reads and deletes Retained Messages, in the log or in a plugin.

use ciqadamq_codec::from_qos;
use ciqadamq_core::jwt::redact;
use ciqadamq_core::{ApplicationMessage, Page, RetainedInfo, topic_name_fault};
use ciqadamq_session_state::{Millis, Retained};
use rmqtt::Result;
use rmqtt::types::{Retain, TopicName};
use rmqtt::utils::timestamp_millis;
use tokio::task::yield_now;

use crate::admin::operations::publish::publisher;
use crate::base::mailbox::retained::VISITS_PER_LOCK;
use crate::base::message::is_too_deep;
use crate::engine::calls::Calls;
use crate::front::broker::Broker;
use crate::replica::Replica;

/// Returns a page of the Retained Messages that match `filter`. The page ends early when the search has looked at about
/// `visits_max` topics.
pub(super) async fn list(
    broker: &Broker,
    calls: &Calls,
    filter: &str,
    after: &str,
    limit: usize,
    visits_max: usize,
) -> Result<Page<RetainedInfo>> {
    // Ask for one item more than the limit, to find out whether there is a further page.
    let wanted = limit.saturating_add(1);
    let mut page = if broker.retention().logs_retained() {
        calls.refresh().await;
        search_log(broker.replica(), filter, after, wanted, visits_max).await
    } else {
        Page::new(search_plugin(broker, filter, after, wanted).await?, None)
    };
    if page.items.len() > limit {
        page.items.truncate(limit);
        page.next = page.items.last().map(|last| last.topic.clone());
    }
    Ok(page)
}

async fn search_log(
    replica: &Replica,
    filter: &str,
    after: &str,
    wanted: usize,
    visits_max: usize,
) -> Page<RetainedInfo> {
    let now = replica.log.now();
    let mut items = Vec::new();
    let mut position = after.to_owned();
    for _ in 0..visits_max.div_ceil(VISITS_PER_LOCK) {
        let resume_after = replica.read(|state| {
            let mut visits = state.retained_visits(filter, &position, now);
            let mut last = "";
            for _ in 0..VISITS_PER_LOCK {
                let (topic, retained) = visits.next().filter(|_| items.len() < wanted)?;
                items.extend(retained.map(|retained| info(topic, retained)));
                last = topic;
            }
            Some(last.to_owned())
        });
        match resume_after {
            Some(topic) => position = topic,
            None => return Page::new(items, None),
        }
        yield_now().await;
    }
    Page::new(items, Some(position))
}

/// Searches a plugin's store. This loads and sorts all matches, because rmqtt's interface has no ordered pages.
async fn search_plugin(broker: &Broker, filter: &str, after: &str, wanted: usize) -> Result<Vec<RetainedInfo>> {
    let mut all = load(broker, filter).await?;
    all.retain(|(topic, _)| **topic > *after);
    all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let page = all.into_iter().take(wanted).map(|(topic, Retain { publish, .. })| RetainedInfo {
        topic: topic.to_string(),
        qos: publish.qos.value(),
        owner: None,
        expires_at: None,
    });
    Ok(page.collect())
}

pub(super) async fn read(broker: &Broker, calls: &Calls, topic: &str) -> Result<Option<ApplicationMessage>> {
    Ok(find(broker, calls, topic).await?.map(|Retain { publish, .. }| ApplicationMessage {
        topic: topic.into(),
        payload: publish.payload.to_vec(),
        qos: publish.qos.value(),
        retain: true,
    }))
}

pub(super) async fn delete(broker: &Broker, calls: &Calls, topic: &str) -> Result<bool> {
    let Some(Retain { mut publish, .. }) = find(broker, calls, topic).await? else { return Ok(false) };
    publish.payload.clear();
    let empty = Retain { msg_id: None, from: publisher(broker), publish: publish.create_time(timestamp_millis()) };
    broker.scx().extends.retain().await.set(&topic.into(), empty.clone(), None).await?;
    broker.dispatcher().remote().broadcast_retained(&empty, None).await?;
    Ok(true)
}

async fn find(broker: &Broker, calls: &Calls, topic: &str) -> Result<Option<Retain>> {
    if topic_name_fault(topic).is_some() {
        return Ok(None);
    }
    calls.refresh().await;
    Ok(load(broker, topic).await?.pop().map(|(_, retained)| retained))
}

async fn load(broker: &Broker, filter: &str) -> Result<Vec<(TopicName, Retain)>> {
    let store = broker.scx().extends.retain().await;
    let can_match = store.enable() && !is_too_deep(filter);
    if can_match { store.get(&filter.into()).await } else { Ok(Vec::new()) }
}

fn info(topic: &str, Retained { delivery, owner, .. }: &Retained) -> RetainedInfo {
    RetainedInfo {
        topic: topic.into(),
        qos: from_qos(delivery.qos).value(),
        owner: owner.as_ref().map(|owner| redact(&owner.username).into()),
        expires_at: Some(delivery.expires_at).filter(|at| *at < Millis::MAX),
    }
}
