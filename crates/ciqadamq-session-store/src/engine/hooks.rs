//! Records disconnects and the progress of deliveries.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use async_trait::async_trait;
use rmqtt::hook::{Handler, HookResult, Parameter, ReturnType, Type};
use rmqtt::session::Session;
use rmqtt::types::{Publish, QoS, Reason};

use super::keeper::{SessionKeeper, secs};
use crate::PACKET_IDS;
use crate::clock::now;

pub(super) async fn add(keeper: &Arc<SessionKeeper>) {
    use Type::*;
    let register = keeper.scx.extends.hook_mgr().register();
    // The Packet Identifier is set last, so that no other hook replaces it.
    for (hook, priority) in
        [(MessageAcked, 210), (MessageDropped, 210), (ClientDisconnected, 210), (MessageDelivered, 0)]
    {
        register.add_priority(hook, priority, Box::new(Hooks { keeper: keeper.clone(), spare: 0.into() })).await;
    }
    register.start().await;
}

struct Hooks {
    keeper: Arc<SessionKeeper>,
    /// Cycles through the Packet Identifiers above the store's, for messages that are not stored.
    spare: AtomicU16,
}

#[async_trait]
impl Handler for Hooks {
    async fn hook(&self, param: &Parameter, result: Option<HookResult>) -> ReturnType {
        let (keeper, store) = (&self.keeper, &self.keeper.deps.store);
        match param {
            Parameter::MessageDelivered(session, _, publish) if publish.qos != QoS::AtMostOnce && !publish.dup => {
                if let Some(id) = self.packet_id(session, publish).await {
                    let mut publish = if let Some(HookResult::Publish(it)) = result { it } else { (*publish).clone() };
                    publish.packet_id = NonZeroU16::new(id);
                    return (true, Some(HookResult::Publish(publish)));
                }
            }
            Parameter::MessageAcked(session, _, publish) => {
                if let Some((no, id)) = keeper.stored(&session.id).zip(publish.packet_id) {
                    store.acknowledged(no, id.get());
                }
            }
            Parameter::MessageDropped(Some(to), _, publish, Reason::MessageQueueFull | Reason::MessageExpiration) => {
                let number = publish.delay_interval.filter(|_| publish.qos != QoS::AtMostOnce);
                if let Some((no, number)) = keeper.stored(to).zip(number) {
                    store.drop_queued(no, number);
                }
            }
            Parameter::ClientDisconnected(session, _) => {
                let disconnect = session.disconnect().await.ok().flatten();
                let expiry = secs(session.fitter.session_expiry_interval(disconnect.as_ref()));
                if let Some(no) = keeper.stored(&session.id) {
                    store.change(no, |record| (record.disconnected_at, record.expiry_secs) = (Some(now()), expiry));
                }
            }
            _ => {}
        }
        (true, result)
    }
}

impl Hooks {
    async fn packet_id(&self, session: &Session, publish: &Publish) -> Option<u16> {
        const SPARE_IDS: u16 = u16::MAX - PACKET_IDS as u16;
        let no = self.keeper.stored(&session.id)?;
        let in_flight = session.out_inflight().read().await;
        let mut spare = (0..SPARE_IDS).map(|_| u16::MAX - self.spare.fetch_add(1, Ordering::Relaxed) % SPARE_IDS);
        let stored = publish.delay_interval.and_then(|number| self.keeper.deps.store.deliver(no, number));
        stored.or_else(|| spare.find(|id| !in_flight.exist(id)))
    }
}
