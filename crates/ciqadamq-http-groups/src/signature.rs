//! Signs a request by the symmetric scheme of Standard Webhooks.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ciqadamq_core::Secret;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

/// The value of the header `webhook-signature`, with one signature for each key.
pub(crate) fn sign(keys: &[Secret], id: &str, timestamp: u64, body: &[u8]) -> String {
    let prefix = format!("{id}.{timestamp}.");
    let with_key = |key: &Secret| {
        let mut mac = Hmac::<Sha256>::new_from_slice(key.expose()).expect("HMAC takes a key of any length");
        mac.update(prefix.as_bytes());
        mac.update(body);
        format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
    };
    keys.iter().map(with_key).collect::<Vec<_>>().join(" ")
}
