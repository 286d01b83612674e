//! The TLS settings for calls. Reading the system's roots takes time, so a node without an `https` address skips that.

use std::sync::OnceLock;

use ciqadamq_gate::ClientTls;

use crate::PeersError;

/// The default trusts only the system's roots.
#[derive(Default)]
pub(crate) struct Trust(OnceLock<ClientTls>);

impl Trust {
    pub(crate) fn with_authorities(pem: &[u8]) -> Result<Self, PeersError> {
        let tls =
            ClientTls::with_system_roots(Some(pem)).map_err(|error| PeersError::Authorities(error.to_string()))?;
        Ok(Self(tls.into()))
    }

    pub(crate) fn tls(&self) -> Result<ClientTls, PeersError> {
        if let Some(tls) = self.0.get() {
            return Ok(tls.clone());
        }
        let tls = ClientTls::with_system_roots(None).map_err(|error| PeersError::Client(error.to_string()))?;
        Ok(self.0.get_or_init(|| tls).clone())
    }
}
