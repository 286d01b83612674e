//! Identifies a session independently of its number.
//!
//! One counter numbers all sessions, so the numbers of two replicas differ after a single differing entry. A command
//! therefore carries the identity of each session that it names by number, and a replica refuses it if the two disagree.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Audience, Message, Owner, Session, State};

/// A hash of a Client Identifier and the person who holds it: the userid, or the user name if there is none.
///
/// The hash is cryptographic, because clients choose their Client Identifiers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionIdentity([u8; 8]);

impl SessionIdentity {
    /// The identity of the session that `owner` holds under this Client Identifier.
    pub fn new(client_id: &str, owner: &Owner) -> Self {
        let hash = Sha256::new()
            .chain_update((client_id.len() as u64).to_le_bytes())
            .chain_update(client_id)
            .chain_update([u8::from(owner.userid.is_some())])
            .chain_update(owner.userid.as_deref().unwrap_or(&owner.username))
            .finalize();
        Self(std::array::from_fn(|at| hash[at]))
    }
}

/// The sessions that a proposal is meant for. A field that is `None` is not checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identities {
    /// The session behind the handle of [`crate::Command::Session`], or behind [`crate::Attach::claim`].
    pub session: Option<SessionIdentity>,
    /// The session in [`crate::Audience::Direct`].
    pub addressee: Option<SessionIdentity>,
}

impl State {
    /// The identities for a message that was routed on this replica.
    pub fn identities_of(&self, message: &Message) -> Identities {
        let Audience::Direct(session, _) = message.audience else { return Identities::default() };
        // A session that has ended gets an identity that no other has.
        let addressee = self.session_by_id(session).map(Session::identity).unwrap_or_default();
        Identities { session: None, addressee: Some(addressee) }
    }
}
