//! Confirms a refusal with the cluster before a client is told.
//!
//! Apps forget a password that was refused. A node that is partitioned from the others does not know the latest
//! passwords, so it must report "unavailable" instead.

use std::time::Duration;

use ciqadamq_core::{PublishRefusal, Revision};
use tokio::time::timeout;
use tracing::warn;

use super::{Judge, Refusal};

/// Longer than an election, and less than a client waits for CONNACK.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(5);

impl Refusal {
    /// Whether a node with later data could have accepted the login.
    pub(crate) fn may_be_outdated(self) -> bool {
        match self {
            Self::MissingCredentials
            | Self::InvalidClientId
            | Self::InvalidUserid
            | Self::TooManyProperties
            | Self::Will(PublishRefusal::Malformed) => false,
            // These are reported as "unavailable" anyway.
            Self::Braked | Self::Busy | Self::Gone | Self::DirectoryUnavailable => false,
            Self::UnknownUser
            | Self::WrongPassword
            | Self::External
            | Self::Disabled
            | Self::NoVhostAccess
            | Self::ForeignClientId
            | Self::Will(_) => true,
        }
    }
}

impl Judge {
    /// The last change that this node has applied. Read it before a decision, for [`Self::has_changed_since`].
    pub(crate) fn revision(&self) -> Revision {
        self.directory.revision()
    }

    /// Waits until this node has every acknowledged change, and returns whether one after `seen` wrote this user.
    pub(crate) async fn has_changed_since(&self, login_name: &str, seen: Revision) -> Result<bool, Refusal> {
        let confirmed = match timeout(CONFIRMATION_WAIT, self.directory.up_to_date()).await {
            Ok(confirmed) => confirmed.map_err(|error| error.to_string()),
            Err(_) => Err("no quorum has responded in time".into()),
        };
        if let Err(error) = confirmed {
            if let Some(suppressed) = self.faults.spend() {
                warn!(%error, suppressed, "cannot confirm that this node has the latest users");
            }
            return Err(Refusal::DirectoryUnavailable);
        }
        let (_, username) = self.split_vhost(login_name)?;
        let (_, user) = self.look_up(username).await?;
        Ok(user.is_some_and(|user| user.revision > seen))
    }
}
