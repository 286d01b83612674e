//! Sets how long a bridge's messages stay in the stores of retained and archived messages.
//!
//! The publish path asks the publisher's session for that time, so each bridge gets a session object of its own.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use rmqtt::fitter::Fitter;
use rmqtt::types::{CodecPublish, Disconnect, FitterType};

use crate::base::failure::Failure;
use crate::front::broker::Broker;
use crate::replica::view::View;
use crate::sessions::session::EngineSession;

struct FixedExpiry {
    expiry: Duration,
    others: FitterType,
}

/// Builds a session object whose messages expire after `expiry`. It is in no session table and counts in no gauge.
pub(super) async fn session(broker: &Broker, expiry: Duration) -> Result<EngineSession, Failure> {
    let view = View { node: broker.scx().node.id(), ..View::default() };
    let plain = broker.sessions().engine_of(&view).ok_or_else(|| Failure::other("the node is starting"))?;
    let listener = broker.env().listener().clone();
    let session = EngineSession::new(
        plain.id.clone(),
        plain.scx.clone(),
        0,
        listener.clone(),
        Arc::new(FixedExpiry { expiry, others: plain.fitter.clone() }),
        None,
        listener.max_inflight,
        0,
        Arc::new(view.info()),
        false,
        false,
        false,
        0,
        view.subscription_map(),
        None,
        None,
    );
    session.await.map_err(Failure::other)
}

impl Fitter for FixedExpiry {
    fn message_expiry_interval(&self, _: &CodecPublish) -> Duration {
        self.expiry
    }

    fn keep_alive(&self, keep_alive: &mut u16) -> rmqtt::Result<u16> {
        self.others.keep_alive(keep_alive)
    }

    fn max_mqueue_len(&self) -> usize {
        self.others.max_mqueue_len()
    }

    fn mqueue_rate_limit(&self) -> (NonZeroU32, Duration) {
        self.others.mqueue_rate_limit()
    }

    fn max_inflight(&self) -> NonZeroU16 {
        self.others.max_inflight()
    }

    fn session_expiry_interval(&self, disconnect: Option<&Disconnect>) -> Duration {
        self.others.session_expiry_interval(disconnect)
    }

    fn max_client_topic_aliases(&self) -> u16 {
        self.others.max_client_topic_aliases()
    }

    fn max_server_topic_aliases(&self) -> u16 {
        self.others.max_server_topic_aliases()
    }
}
