//! The hook that caps a message's expiry interval.

use std::num::NonZeroU32;

use async_trait::async_trait;
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, Register, ReturnType, Type};
use rmqtt::types::Publish;

/// Last in the chain, because plugins that rewrite a message rebuild it from the original and would lose our change.
pub const PRIORITY: Priority = 0;

pub(crate) async fn add(register: &dyn Register, cap: NonZeroU32) {
    register.add_priority(Type::MessagePublish, PRIORITY, Box::new(Cap(cap))).await;
}

struct Cap(NonZeroU32);

#[async_trait]
impl Handler for Cap {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let Parameter::MessagePublish(_, _, publish) = param else { return (true, acc) };
        (true, capped(publish, acc, self.0))
    }
}

/// Caps the expiry interval of a message. It copies the message only if the interval changes.
fn capped(publish: &Publish, acc: Option<HookResult>, cap: NonZeroU32) -> Option<HookResult> {
    let current = if let Some(HookResult::Publish(rewritten)) = &acc { rewritten } else { publish };
    let interval = current.properties.as_ref().and_then(|p| p.message_expiry_interval);
    // A Retained Message keeps its publisher's interval. Its queued copies still expire in time, because the queues
    // apply the cap too.
    if current.retain || interval.is_none_or(|interval| interval <= cap) {
        return acc;
    }
    let mut publish = if let Some(HookResult::Publish(rewritten)) = acc { rewritten } else { publish.clone() };
    if let Some(properties) = &mut publish.properties {
        properties.message_expiry_interval = Some(cap);
    }
    Some(HookResult::Publish(publish))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rmqtt::codec::types::{Publish as Packet, QoS};
    use rmqtt::codec::v5::PublishProperties;

    fn publish(interval: Option<u32>) -> Publish {
        let message_expiry_interval = interval.and_then(NonZeroU32::new);
        let packet = Packet {
            dup: false,
            retain: false,
            qos: QoS::AtLeastOnce,
            topic: "t".into(),
            packet_id: None,
            payload: Default::default(),
            properties: Some(PublishProperties { message_expiry_interval, ..Default::default() }),
        };
        Publish::from(packet)
    }

    fn interval(result: Option<HookResult>) -> Option<u32> {
        match result {
            Some(HookResult::Publish(p)) => p.properties.as_ref()?.message_expiry_interval.map(NonZeroU32::get),
            _ => None,
        }
    }

    #[test]
    fn a_longer_interval_is_cut_and_a_shorter_one_wins() {
        let cap = NonZeroU32::new(1200).unwrap();
        assert_eq!(interval(capped(&publish(Some(86_400)), None, cap)), Some(1200));
        assert!(capped(&publish(Some(5)), None, cap).is_none());
        assert!(capped(&publish(None), None, cap).is_none());
        let mut retained = publish(Some(86_400));
        retained.retain = true;
        assert!(capped(&retained, None, cap).is_none(), "it is true for as long as its publisher says");
    }

    #[test]
    fn capping_keeps_an_earlier_plugins_rewrite() {
        let cap = NonZeroU32::new(10).unwrap();
        let mut rewritten = publish(Some(20));
        rewritten.topic = "elsewhere".into();
        let Some(HookResult::Publish(result)) = capped(&publish(Some(20)), Some(HookResult::Publish(rewritten)), cap)
        else {
            panic!("dropped")
        };
        assert_eq!(&*result.topic, "elsewhere");
        assert_eq!(result.properties.as_ref().unwrap().message_expiry_interval, Some(cap));
    }
}
