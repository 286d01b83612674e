//! Keeps the messages that the other system refuses, for the operator.
//!
//! Only a work queue can park a message. It stores QoS 0 and keeps only each lane's order, so a bridge's group is one only
//! while it has failed messages. The senders' quotas, the commands, `status` and backups then apply as to any work queue.
//!
//! No step can lose a message. One that is not reported returns with the consumer, and a plain group delivers a parked one again.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use ciqadamq_core::{FailureReason, WorkSettings};
use ciqadamq_session_state::{
    Feature, GroupChange, GroupDeclaration, Nack, Operation, QoS, QueueHolder, Session, State, SubscriptionKey,
};

use super::{BridgeConsumer, BridgeMessage, Receipt};
use crate::front::bridges::BridgeError;
use crate::front::bridges::queue::WINDOW;

/// The refused messages that a consumer's session still holds.
#[derive(Default)]
pub(super) struct Parking {
    /// The reason is `None` once the failure is reported.
    refused: BTreeMap<NonZeroU16, Option<FailureReason>>,
    park_after_secs: u32,
}

/// A group with its declaration, and the settings that it is to get. `None` makes it a plain one.
type Conversion = (SubscriptionKey, GroupDeclaration, Option<WorkSettings>);

impl BridgeConsumer {
    /// Takes a refused message in place of its acknowledgement. The queue tries it again for `patience`, and then parks it.
    ///
    /// Returns `false` for a message at QoS 0, which is not stored. The later calls of [`Self::take`] do the work.
    /// While the cluster version has no work queues, the message stays with the consumer.
    pub fn park(&mut self, message: &BridgeMessage, reason: FailureReason, patience: Duration) -> bool {
        let Receipt::Stored(packet_id) = message.receipt.0 else { return false };
        self.parking.refused.insert(packet_id, Some(reason));
        self.parking.park_after_secs = patience.as_secs().try_into().unwrap_or(u32::MAX);
        true
    }

    /// Reports the failures, and converts a group that needs it.
    pub(super) async fn advance_parking(&mut self) -> Result<(), BridgeError> {
        let Self { broker, mailbox, parking, .. } = self;
        let replica = broker.replica();
        if !replica.has(Feature::WorkQueues) {
            return Ok(());
        }
        let mut failures = Vec::new();
        let conversion = replica.read(|state| {
            let session = state.session(&mailbox.id.client_id)?;
            if parking.refused.is_empty() {
                restoration(state, session)
            } else {
                parking.review(state, session, &mut failures)
            }
        });
        if !failures.is_empty() {
            replica.with_outbox(mailbox, |outbox| {
                let Some(outbox) = outbox else { return };
                for (packet_id, reason) in failures {
                    outbox.nacked(packet_id, QoS::AtLeastOnce, Nack::Fail(reason));
                }
            });
        }
        let Some((key, declaration, settings)) = conversion else { return Ok(()) };
        let operation = Operation::ChangeGroup(key, Box::new(GroupChange::DeclareWork(declaration, settings)));
        let commit = replica.propose_operation(operation, None).await.map_err(BridgeError)?;
        commit.done().await.map(drop).map_err(BridgeError)
    }
}

impl Parking {
    /// Forgets the messages that have left the session, and collects the failures that a work queue can take now.
    /// Returns a group that must become one first.
    fn review(
        &mut self,
        state: &State,
        session: &Session,
        failures: &mut Vec<(NonZeroU16, FailureReason)>,
    ) -> Option<Conversion> {
        let mut conversion = None;
        let earlier = std::mem::take(&mut self.refused);
        for (packet_id, held) in session.in_flight() {
            let Some(mut reason) = earlier.get(&packet_id).copied() else { continue };
            let group = state.source_of(held);
            if group.as_ref().is_some_and(|group| group.work.is_some()) {
                // The failure would discard a message that the work queue has yet to adopt.
                failures.extend(reason.take_if(|_| held.work_id().is_some()).map(|reason| (packet_id, reason)));
            } else if let Some(group) = group
                && let (QueueHolder::Group(key), Some(declaration)) = (group.holder, group.declaration)
            {
                conversion.get_or_insert_with(|| (key.clone(), declaration, Some(self.settings())));
            }
            self.refused.insert(packet_id, reason);
        }
        conversion
    }

    fn settings(&self) -> WorkSettings {
        WorkSettings {
            is_ordered: false,
            // The consumer holds its messages for as long as the other system is down.
            ack_wait_secs: u32::MAX,
            park_after_secs: self.park_after_secs,
            fixed_window: Some(WINDOW),
        }
    }
}

/// A work queue of the session that has no failed message any more.
fn restoration(state: &State, session: &Session) -> Option<Conversion> {
    let is_healed = |key: &&SubscriptionKey| state.work_status(key).is_some_and(|work| work.failing + work.parked == 0);
    let key = session.subscriptions.iter().map(|subscription| &subscription.key).find(is_healed)?;
    Some((key.clone(), state.group_declaration(key)?, None))
}
