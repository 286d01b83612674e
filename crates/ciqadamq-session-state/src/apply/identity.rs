//! Refuses a command whose numbers name other sessions here than on the proposer's replica.

use super::Apply;
use crate::{Audience, Command, Identities, Message, Refusal, Request, Session, SessionIdentity};

impl Apply<'_> {
    pub(super) fn check_identities(&mut self, command: &Command, meant: Identities) -> Result<(), Refusal> {
        let is_mismatch = differs(meant.session, || self.named_session(command))
            || differs(meant.addressee, || self.named_addressee(command));
        if !is_mismatch {
            return Ok(());
        }
        self.out.mismatches.push(self.out.origin);
        Err(if matches!(command, Command::Attach(_)) { Refusal::Conflict } else { Refusal::Stale })
    }

    /// The session that the command would change or take over.
    fn named_session(&self, command: &Command) -> Option<&Session> {
        match command {
            Command::Session(handle, _) => {
                self.data.sessions.get(&handle.session).map(Box::as_ref).filter(|found| found.epoch == handle.epoch)
            }
            Command::Attach(attach) => {
                let (epoch, _) = attach.claim?;
                self.holder(&attach.client_id).filter(|holder| holder.attach_epoch == epoch)
            }
            _ => None,
        }
    }

    fn named_addressee(&self, command: &Command) -> Option<&Session> {
        let message: &Message = match command {
            Command::Publish(message) | Command::Session(_, Request::Publish(message, _)) => message,
            Command::PublishWill { message, .. } => message.as_deref()?,
            _ => return None,
        };
        let Audience::Direct(session, _) = &message.audience else { return None };
        self.data.sessions.get(session).map(Box::as_ref)
    }
}

fn differs<'a>(meant: Option<SessionIdentity>, found: impl FnOnce() -> Option<&'a Session>) -> bool {
    meant.is_some_and(|meant| found().is_some_and(|session| session.identity() != meant))
}
