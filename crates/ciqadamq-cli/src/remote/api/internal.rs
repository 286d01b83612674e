//! Calls to `/internal/`, which has its own token and may have its own listener.

use ciqadamq_backup::protocol::SERVICE;
use ciqadamq_core::SecretName;
use reqwest::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Api, Failure, errors, refusal};
use crate::args::{ApiArgs, Global};

impl Api {
    /// Like [`Self::open`], with `api.internal_addr` and the replication token if they are set.
    pub(crate) fn open_internal(global: &Global, args: &ApiArgs) -> Result<Self, Failure> {
        Self::open_for(global, args, SecretName::ReplToken)
    }

    /// Calls the backup service. `call` is a `Call`, or a pair of `Call::Restore` and its options.
    pub(crate) async fn call_backup<T: DeserializeOwned>(&self, call: &impl Serialize) -> Result<T, Failure> {
        let body = postcard::to_stdvec(call).map_err(|error| Failure::Usage(error.to_string()))?;
        let request = self.client.post(format!("{}/internal/v1/{SERVICE}", self.base));
        let request = request.bearer_auth(self.token.as_deref().unwrap_or_default()).body(body);
        let unreachable = |error: reqwest::Error| errors::unreachable(&self.base, &error);
        let response = request.send().await.map_err(unreachable)?;
        let (status, body) = (response.status(), response.bytes().await.map_err(unreachable)?);
        match status {
            StatusCode::OK => postcard::from_bytes(&body).map_err(|_| {
                Failure::Refused(format!("{} did not respond like a ciqadamq node; check --api", self.base))
            }),
            StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND => Err(Failure::Refused(format!(
                "the node responded with {status}; this command needs a node of the same version, and its replication token \
                 (--token-file) and api.internal_addr (--api) if those are set. A named token can replace that token"
            ))),
            _ => Err(refusal(status, &String::from_utf8_lossy(&body))),
        }
    }
}
