//! Gives up the lease of a process that stops, so that the other nodes need not wait for its end.

use std::time::Duration;

use ciqadamq_session_state::{Blob, Change, Record};
use tokio::time::sleep;

use super::Group;
use crate::protocol::{MemberCall, Reply};
use crate::types::GROUP;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader that has just taken over refuses proposals until it has committed its first entry.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(20);

impl Group {
    /// Asks the leader to mark this process down, and returns `None` if that may have failed. The log must count as
    /// closed and its tasks must have ended, so that this process neither acts on its replica nor proposes a `Rejoin`.
    pub(crate) async fn mark_self_down(&self) -> Option<()> {
        let leader = (*self.leader.borrow()).filter(|leader| leader.vote.node != self.config.node)?;
        let link = self.link(leader.vote.node, leader.incarnation);
        let changes = [Record::NodeDown(self.replica.process).into()];
        let encoded = Blob(Change::encode_all(GROUP, self.replica.version(), &changes).ok()?.into());
        for _ in 0..ATTEMPTS {
            if let Reply::Index(Some(_)) =
                link.call(MemberCall::Propose(encoded.clone()), ATTEMPT_TIMEOUT).await.ok()?
            {
                return Some(());
            }
            sleep(ATTEMPT_PAUSE).await;
        }
        None
    }
}
