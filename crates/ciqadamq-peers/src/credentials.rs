//! The credentials of a call, and the order in which it tries them.

use ciqadamq_core::{PeerError, Secret};
use http::HeaderValue;
use parking_lot::Mutex;

/// A credential, and the `Authorization` header that carries it.
pub(crate) struct Credential {
    secret: Secret,
    pub(crate) header: HeaderValue,
    is_preferred: bool,
}

impl Credential {
    pub(crate) fn new(secret: Secret) -> Result<Self, PeerError> {
        let mut token = [b"Bearer ", secret.expose()].concat();
        let header = HeaderValue::from_bytes(&token);
        token.fill(0);
        let mut header = header.map_err(|_| PeerError::Refused("the credential is not a valid header value".into()))?;
        header.set_sensitive(true);
        Ok(Self { secret, header, is_preferred: false })
    }
}

/// The credential that one node has accepted last. A refusal is slow and counts as a guess, so calls begin with this one.
#[derive(Default)]
pub(crate) struct Preference(Mutex<Option<Secret>>);

impl Preference {
    /// The credentials to try, in order. Fails if there is none.
    pub(crate) fn order(&self, secrets: Vec<Secret>) -> Result<Vec<Credential>, PeerError> {
        if secrets.is_empty() {
            return Err(PeerError::Unavailable(
                "the cluster credential (ciqada/repl-token) is not available on this node yet; see its condition \
                 `secrets`"
                    .into(),
            ));
        }
        let mut credentials = secrets.into_iter().map(Credential::new).collect::<Result<Vec<_>, _>>()?;
        if let Some(preferred) = &*self.0.lock() {
            for credential in &mut credentials {
                credential.is_preferred = credential.secret.expose() == preferred.expose();
            }
        }
        credentials.sort_by_key(|credential| !credential.is_preferred);
        Ok(credentials)
    }

    pub(crate) fn accepted(&self, credential: Credential) {
        // A call that began with the preference must not undo a change that happened meanwhile.
        if !credential.is_preferred {
            *self.0.lock() = Some(credential.secret);
        }
    }

    /// Lets the next call begin with the current credential.
    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }
}
