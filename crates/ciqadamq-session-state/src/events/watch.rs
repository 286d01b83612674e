//! A message that causes a push event unless one of some connections acknowledges it. It holds no reference.

use serde::{Deserialize, Serialize};

use crate::collections::Interned;
use crate::{Delivery, Millis, PayloadId, SessionId};

/// A busy room has a watch for each message and connected member, so the watches of one user share what they can.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub(crate) struct Watch {
    payload: PayloadId,
    size: u32,
    expires_at: Millis,
    /// The [`Push`], with zeros for the three fields above.
    template: Interned,
    pub(super) connected: Box<[SessionId]>,
    pub(super) due_at: Millis,
}

/// The push event that a watch would cause. The order of fields is part of the format, as in the next type.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Push {
    pub(super) delivery: Delivery,
    /// The publisher chose the message's expiry, which therefore applies in named queues too.
    pub(super) has_own_expiry: bool,
    pub(super) userid: Box<str>,
    pub(super) client_id: Option<Box<str>>,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    push: Push,
    connected: Box<[SessionId]>,
    due_at: Millis,
}

impl Watch {
    pub(super) fn new(mut push: Push, connected: Box<[SessionId]>, due_at: Millis) -> Self {
        let Delivery { payload, size, expires_at, .. } = push.delivery;
        push.delivery = Delivery { payload: PayloadId(0), size: 0, expires_at: 0, ..push.delivery };
        Self { payload, size, expires_at, template: Interned::new(&push), connected, due_at }
    }

    pub(super) fn push(&self) -> Push {
        let Self { payload, size, expires_at, .. } = *self;
        let push = self.template.decode::<Push>();
        Push { delivery: Delivery { payload, size, expires_at, ..push.delivery }, ..push }
    }
}

impl From<Encoded> for Watch {
    fn from(Encoded { push, connected, due_at }: Encoded) -> Self {
        Self::new(push, connected, due_at)
    }
}

impl From<Watch> for Encoded {
    fn from(watch: Watch) -> Self {
        Self { push: watch.push(), connected: watch.connected, due_at: watch.due_at }
    }
}
