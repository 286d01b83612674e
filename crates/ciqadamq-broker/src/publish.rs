//! The path of every new message, from MQTT, AMQP, the REST API, a plugin or a Will.
//!
//! 1. [`Publisher::authorize`] checks a client's message.
//! 2. [`Publisher::stage`] finds the recipients, and proposes the message if it needs the log.
//! 3. The message waits in its sender's [`Pipeline`], so that one sender's messages share commits.
//! 4. [`Publisher::complete`] hands it to the direct recipients, and returns the [`Outcome`].
//! 5. The response waits in its sender's [`Unconfirmed`] until the other nodes have the message.
//!
//! A sender adds only its own responses. Wills and delayed messages end at [`Publisher::prepare`], because the log
//! publishes them to all subscribers.

mod api_requests;
mod complete;
pub(crate) mod delays;
mod directives;
pub(crate) mod idempotency;
mod list;
mod missed;
mod origin;
mod pipeline;
mod plugin;
pub(crate) mod purpose;
mod refusal;
pub(crate) mod shortcuts;
mod stage;
mod takers;
mod unconfirmed;
pub(crate) mod wills;

use std::sync::Arc;

use self::api_requests::ApiRequests;
pub(crate) use self::complete::{Order, Outcome, Staged};
use self::missed::Declarations;
pub(crate) use self::origin::{Envelope, Origin};
pub(crate) use self::pipeline::{Entry, Pipeline};
pub(crate) use self::refusal::{Refused, Sender};
use self::shortcuts::{HookShortcuts, UnusedHooks};
pub(crate) use self::unconfirmed::Unconfirmed;
use crate::base::env::Env;
use crate::delivery::Dispatcher;
use crate::delivery::cluster::surveys::Surveys;
use crate::delivery::routing::Routing;
use crate::replica::Replica;
use crate::sessions::access::owners::Owners;
use crate::sessions::retention::Retention;

pub(crate) struct Publisher {
    env: Arc<Env>,
    replica: Arc<Replica>,
    owners: Arc<Owners>,
    routing: Arc<Routing>,
    retention: Arc<Retention>,
    dispatcher: Arc<Dispatcher>,
    surveys: Arc<Surveys>,
    shortcuts: HookShortcuts,
    declarations: Declarations,
    pub(crate) api_requests: ApiRequests,
}

impl Publisher {
    pub(crate) fn new(
        env: Arc<Env>,
        owners: Arc<Owners>,
        routing: Arc<Routing>,
        retention: Arc<Retention>,
        dispatcher: Arc<Dispatcher>,
        surveys: Arc<Surveys>,
        shortcuts: HookShortcuts,
    ) -> Self {
        let replica = dispatcher.replica().clone();
        let declarations = Declarations::default();
        Self {
            env,
            replica,
            owners,
            routing,
            retention,
            dispatcher,
            surveys,
            shortcuts,
            declarations,
            api_requests: ApiRequests::default(),
        }
    }

    pub(crate) fn unused_hooks(&self) -> UnusedHooks {
        self.shortcuts.unused
    }
}
