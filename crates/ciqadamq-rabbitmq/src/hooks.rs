//! RabbitMQ turns topics into AMQP routing keys, so a dot separates levels and `*` is a wildcard. These hooks do the same.
//!
//! The state machine matches bindings with the stored topic. A Sparkplug topic is therefore stored with the first word of
//! its routing key, and gets its dot back when it is sent to an MQTT client.

use async_trait::async_trait;
use ciqadamq_core::{escape_sparkplug, unescape_sparkplug};
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, Register, ReturnType, Type};
use rmqtt::types::Publish;

/// These hooks run before the ACL's (200), because the ACL must check a Will against the topic on which it is
/// delivered.
const PRIORITY: Priority = 300;

pub(crate) async fn add(register: &dyn Register, sparkplug: bool) {
    let inbound = [Type::MessagePublish, Type::ClientSubscribe, Type::ClientUnsubscribe];
    for hook in inbound.into_iter().chain(sparkplug.then_some(Type::MessageDelivered)) {
        register.add_priority(hook, PRIORITY, Box::new(Dots { sparkplug })).await;
    }
}

struct Dots {
    sparkplug: bool,
}

#[async_trait]
impl Handler for Dots {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let rewritten = match param {
            Parameter::MessagePublish(_, _, publish) => with_topic(publish, &acc, |topic| self.rewrite_topic(topic)),
            Parameter::MessageDelivered(_, _, publish) => with_topic(publish, &acc, unescape_sparkplug),
            Parameter::ClientSubscribe(_, request) => self.rewrite_filter(&request.topic_filter),
            Parameter::ClientUnsubscribe(_, request) => self.rewrite_filter(&request.topic_filter),
            _ => None,
        };
        (true, rewritten.or(acc))
    }
}

impl Dots {
    fn rewrite_topic(&self, topic: &str) -> Option<String> {
        topic.contains('.').then(|| self.escape(topic).as_deref().unwrap_or(topic).replace('.', "/"))
    }

    fn rewrite_filter(&self, filter: &str) -> Option<HookResult> {
        filter.contains(['.', '*']).then(|| {
            let escaped = self.escape(filter);
            let words = escaped.as_deref().unwrap_or(filter).split(['/', '.']);
            let levels: Vec<_> = words.map(|word| if word == "*" { "+" } else { word }).collect();
            HookResult::TopicFilter(Some(levels.join("/").into()))
        })
    }

    fn escape(&self, topic: &str) -> Option<String> {
        if self.sparkplug { escape_sparkplug(topic) } else { None }
    }
}

/// Rewrites the topic of a message. If an earlier hook has changed the message, this starts from that result.
fn with_topic(
    publish: &Publish,
    earlier: &Option<HookResult>,
    rewrite: impl FnOnce(&str) -> Option<String>,
) -> Option<HookResult> {
    let current = if let Some(HookResult::Publish(rewritten)) = earlier { rewritten } else { publish };
    let topic = rewrite(&current.topic)?;
    let mut publish = current.clone();
    publish.topic = topic.into();
    Some(HookResult::Publish(publish))
}
