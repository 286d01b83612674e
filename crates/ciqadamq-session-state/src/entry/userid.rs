//! The changes to a userid, which cluster version 7 adds. The order of fields and variants is part of the format.

use serde::{Deserialize, Serialize};

/// A change to all logins with one userid. [`crate::Refusal::Restoring`] refuses it during a restore.
///
/// Later entries may have to complete it. See [`crate::State::is_logging_out`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UseridChange {
    /// Ends its sessions without their Wills, and refuses the tokens that were issued until now.
    LogOut,
    /// Logs it out, and refuses all its logins. [`crate::Refusal::TooManyBans`] means that [`crate::BANS_MAX`] is reached.
    Ban,
    /// Ends a ban. The time of the logout stays.
    LiftBan,
    /// Logs it out, and removes its presence, its retained and delayed messages, and the Retained Messages within
    /// `+/{userid}/#`.
    Erase {
        /// The filters of the topics that users share. Another publisher's Retained Message stays there.
        shared_filters: Vec<Box<str>>,
    },
}

/// The credential of a login that a logout ends. A password is not one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// When it was issued, in seconds since 1970. `None` if it does not say so.
    pub issued_secs: Option<u64>,
}
