//! Refuses a command whose numbers name other sessions here than on the proposer's replica.

use super::Apply;
use crate::model::{Action, Publish, Way};
use crate::{Attach, Audience, Handle, Identities, Message, Refusal, Session, SessionIdentity, sessions};

impl Apply<'_> {
    pub(super) fn check_identities(&mut self, action: &Action<'_>, meant: Identities) -> Result<(), Refusal> {
        let message = match action {
            Action::Connect(connect) => return self.check_claim(connect.attach, meant),
            // The releases check no addressee of these, and every replica must get their result.
            Action::PublishDelayed(..) | Action::Publish(_, Publish { way: Way::Key { .. }, .. }) => None,
            _ => action.message(),
        };
        self.check(action.handle(), message, meant)
    }

    /// Checks the session that a login would take over.
    fn check_claim(&mut self, attach: &Attach, meant: Identities) -> Result<(), Refusal> {
        let is_mismatch = differs(meant.session, || {
            let (epoch, _) = attach.claim?;
            sessions::holder(self, &attach.client_id).filter(|holder| holder.attach_epoch == epoch)
        });
        if is_mismatch { self.refuse(Refusal::Conflict) } else { Ok(()) }
    }

    /// Checks the session that makes a request, and the one that its message is addressed to.
    fn check(&mut self, handle: Option<Handle>, message: Option<&Message>, meant: Identities) -> Result<(), Refusal> {
        let requester = || sessions::current(self, handle?);
        let addressee = || match &message?.audience {
            Audience::Direct(session, _) => self.data.sessions.get(session),
            _ => None,
        };
        let is_mismatch = differs(meant.session, requester) || differs(meant.addressee, addressee);
        if is_mismatch { self.refuse(Refusal::Stale) } else { Ok(()) }
    }

    fn refuse(&mut self, refusal: Refusal) -> Result<(), Refusal> {
        self.out.mismatches.push(self.out.origin);
        Err(refusal)
    }
}

fn differs<'a>(meant: Option<SessionIdentity>, found: impl FnOnce() -> Option<&'a Session>) -> bool {
    meant.is_some_and(|meant| found().is_some_and(|session| session.identity() != meant))
}
