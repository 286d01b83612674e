//! Refuses a command whose numbers name other sessions here than on the proposer's replica.

use super::Apply;
use crate::{
    Attach, Audience, Command, Identities, Message, Operation, Refusal, Request, Session, SessionIdentity, sessions,
};

impl Apply<'_> {
    pub(super) fn check_identities(&mut self, command: &Command, meant: Identities) -> Result<(), Refusal> {
        let is_mismatch = differs(meant.session, || self.named_session(command))
            || differs(meant.addressee, || self.named_addressee(command));
        self.refuse_if(is_mismatch, matches!(command, Command::Attach(_)))
    }

    pub(super) fn check_operation(&mut self, operation: &Operation, meant: Identities) -> Result<(), Refusal> {
        let is_mismatch = differs(meant.session, || match operation {
            Operation::Attach(attach, _) | Operation::Connect(attach, _) => self.claimed_session(attach),
            other => sessions::current(self, other.handle()?),
        });
        let is_mismatch = is_mismatch
            || differs(meant.addressee, || match operation {
                Operation::PublishRouted(_, routed) | Operation::PublishWithPriority(_, routed, _) => {
                    self.addressee_of(&routed.message)
                }
                Operation::Publish(_, publication) => self.addressee_of(&publication.message),
                _ => None,
            });
        self.refuse_if(is_mismatch, matches!(operation, Operation::Attach(..) | Operation::Connect(..)))
    }

    fn refuse_if(&mut self, is_mismatch: bool, is_login: bool) -> Result<(), Refusal> {
        if !is_mismatch {
            return Ok(());
        }
        self.out.mismatches.push(self.out.origin);
        Err(if is_login { Refusal::Conflict } else { Refusal::Stale })
    }

    fn claimed_session(&self, attach: &Attach) -> Option<&Session> {
        let (epoch, _) = attach.claim?;
        sessions::holder(self, &attach.client_id).filter(|holder| holder.attach_epoch == epoch)
    }

    /// The session that the command would change or take over.
    fn named_session(&self, command: &Command) -> Option<&Session> {
        match command {
            Command::Session(handle, _) => sessions::current(self, *handle),
            Command::Attach(attach) => self.claimed_session(attach),
            _ => None,
        }
    }

    fn named_addressee(&self, command: &Command) -> Option<&Session> {
        let message = match command {
            Command::Publish(message) | Command::Session(_, Request::Publish(message, _)) => message,
            Command::PublishWill { message, .. } => message.as_deref()?,
            _ => return None,
        };
        self.addressee_of(message)
    }

    fn addressee_of(&self, message: &Message) -> Option<&Session> {
        let Audience::Direct(session, _) = &message.audience else { return None };
        self.data.sessions.get(session)
    }
}

fn differs<'a>(meant: Option<SessionIdentity>, found: impl FnOnce() -> Option<&'a Session>) -> bool {
    meant.is_some_and(|meant| found().is_some_and(|session| session.identity() != meant))
}
