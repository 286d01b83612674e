//! The subscription to `$session/epoch`. It gets no published message, so no hook, ACL or limit applies to it.

use ciqadamq_codec::to_subscription;
use ciqadamq_session_state::{EPOCH_TOPIC, Feature, Request, SessionEpoch, SubscriptionKey};
use rmqtt::types::{SharedGroup, Subscribe, SubscribeReturn};

use super::Changes;
use crate::base::failure::Failure;

impl Changes<'_> {
    pub(super) fn is_epoch(&self, filter: &str, group: Option<&SharedGroup>) -> bool {
        filter == EPOCH_TOPIC && group.is_none() && self.parent.replica.has(Feature::SessionEpochs)
    }

    pub(super) async fn subscribe_to_epoch(&mut self, subscription: &Subscribe) -> anyhow::Result<SubscribeReturn> {
        let logged = to_subscription(subscription);
        if self.lock.may_be_pending || self.epoch().is_none_or(|known| known.subscription_id != logged.options.id) {
            let commit = self.request(Request::Subscribe(logged)).await?;
            self.commits.push(commit);
        }
        Ok(SubscribeReturn::new_success(subscription.opts.qos(), None))
    }

    /// Returns whether the subscription existed.
    pub(super) async fn unsubscribe_from_epoch(&mut self) -> Result<bool, Failure> {
        if self.epoch().is_none() {
            return Ok(false);
        }
        let commit =
            self.request(Request::Unsubscribe(SubscriptionKey { filter: EPOCH_TOPIC.into(), share: None })).await?;
        self.commits.push(commit);
        Ok(true)
    }

    fn epoch(&self) -> Option<SessionEpoch> {
        self.parent.replica.read(|state| state.session_epoch(self.session.logged(state)?))
    }
}
