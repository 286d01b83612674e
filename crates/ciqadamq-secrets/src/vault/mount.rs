//! Asks the vault which version of the KV engine a mount has, as Vault's own command line does.

use ciqadamq_core::Secret;
use rustify::endpoint::Endpoint;
use rustify::enums::{RequestMethod, RequestType, ResponseType};
use serde::Deserialize;

use super::Enveloped;
use super::call::Api;
use super::config::KvVersion;
use crate::json::parse;

/// Every token that has a right below the mount may read this. It needs no policy of its own.
struct MountRequest<'a>(&'a str);

impl Endpoint for MountRequest<'_> {
    type Response = ();
    const REQUEST_BODY_TYPE: RequestType = RequestType::JSON;
    const RESPONSE_BODY_TYPE: ResponseType = ResponseType::JSON;

    fn path(&self) -> String {
        format!("sys/internal/ui/mounts/{}", self.0)
    }

    fn method(&self) -> RequestMethod {
        RequestMethod::GET
    }
}

#[derive(Deserialize)]
struct Mount {
    #[serde(rename = "type")]
    engine: String,
    options: Option<Options>,
}

#[derive(Deserialize)]
struct Options {
    version: Option<String>,
}

/// `None` if the vault does not tell, or if the mount has another engine.
pub(super) async fn kv_version(api: &Api, mount: &str, token: &Secret) -> Option<KvVersion> {
    let answer = api.call(MountRequest(mount), Some(token)).await.ok()?;
    answer.check_status().ok()?;
    let Mount { engine, options } = parse::<Enveloped<Mount>>(&answer.body, "a mount").ok()?.data?;
    let version = options.and_then(|options| options.version);
    match (engine.as_str(), version.as_deref()) {
        ("kv", Some("2")) => Some(KvVersion::V2),
        ("kv", Some("1") | None) => Some(KvVersion::V1),
        _ => None,
    }
}
