//! Takes back the messages that the readers of a work queue hold, on whichever nodes they run.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_session_state::{Attach, Claim, Client, Refusal, State, SubscriptionKey};
use rmqtt::types::Id;

use super::BridgeConsumer;
use super::name::CLIENT_ID_PREFIX;
use super::queue::{WINDOW, command};
use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::front::broker::Broker;
use crate::replica::Flush;

/// A takeover fails if a reader attaches at the same moment.
const ATTEMPTS: usize = 3;

/// This node's hold on the readers' sessions. Each has at most one message of the group, which returns when this is dropped.
pub(crate) struct Interruption(Vec<BridgeConsumer>);

impl Interruption {
    /// Takes over the sessions, so their messages return to the group without a failure. Do not cancel the call.
    ///
    /// It leaves the members of any other kind of group alone.
    pub(crate) async fn begin(broker: &Arc<Broker>, group: &SubscriptionKey) -> Result<Self, Failure> {
        let mut interruption = Self(Vec::new());
        for client_id in broker.replica().read(|state| readers(state, group)) {
            interruption.0.extend(take_over(broker, &client_id).await?);
        }
        Ok(interruption)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// No session is connected during a restore, and none can attach.
fn readers(state: &State, group: &SubscriptionKey) -> Vec<Box<str>> {
    let has_reader = state.work_status(group).is_some_and(|work| work.settings.fixed_window.is_some());
    let id = state.share(group).filter(|_| has_reader && !state.is_restoring());
    let members = id.into_iter().flat_map(|id| state.consumers_of(id));
    members.map(|member| member.client_id.clone()).filter(|client_id| client_id.starts_with(CLIENT_ID_PREFIX)).collect()
}

/// `None` if the session has ended.
async fn take_over(broker: &Arc<Broker>, client_id: &str) -> Result<Option<BridgeConsumer>, Failure> {
    let replica = broker.replica();
    let id = Id::from(broker.scx().node.id(), client_id.into());
    for _ in 0..ATTEMPTS {
        let holder = replica.read(|state| state.session(client_id).map(|one| (one.attach_epoch, one.identity())));
        let Some((epoch, identity)) = holder else { return Ok(None) };
        let attach = Attach { claim: Some((epoch, Claim::Resume)), window: NonZeroU16::MIN, ..command(&id)? };
        let mailbox = Arc::new(Mailbox::new(broker.scx().clone(), id.clone()));
        match replica.attach(attach, Some(identity), Client::new(WINDOW, true), mailbox.clone(), Flush::Now).await {
            Err(Failure::Refused(Refusal::Conflict)) => {}
            attached => return Ok(Some(BridgeConsumer::new(broker.clone(), mailbox, attached?.connection))),
        }
    }
    Err(Refusal::Conflict.into())
}
