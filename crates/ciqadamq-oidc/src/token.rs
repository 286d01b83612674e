//! Parses a JSON Web Token in its compact form (RFC 7515 §7.1).

use ciqadamq_core::jwt::{decode_object, is_bound_to_key, is_security_event};
use jsonwebtoken::Algorithm;
use serde_json::Value;

use crate::claims::Claims;
use crate::refusal::{Quoted, Refusal};

/// A token whose signature has not been verified. Its header chooses among the provider's keys, and cannot bring one.
pub(crate) struct Token<'a> {
    pub(crate) algorithm: Algorithm,
    pub(crate) key_id: Option<String>,
    pub(crate) claims: Claims,
    /// The header and the claims, as they were signed.
    pub(crate) message: &'a str,
    /// In base64url.
    pub(crate) signature: &'a str,
}

impl<'a> Token<'a> {
    pub(crate) fn parse(password: &'a [u8]) -> Result<Self, Refusal> {
        let text = str::from_utf8(password).map_err(|_| Refusal::Malformed)?;
        let (message, signature) = text.rsplit_once('.').ok_or(Refusal::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(Refusal::Malformed)?;
        let header = decode_object(header.as_bytes()).ok_or(Refusal::Malformed)?;
        let claims = decode_object(claims.as_bytes()).ok_or(Refusal::Malformed)?;
        let algorithm = algorithm(&header["alg"]).ok_or_else(|| Refusal::Algorithm(Quoted::new(&header["alg"])))?;
        // RFC 7515 §4.1.11. No extension is supported.
        if header.get("crit").is_some() {
            return Err(Refusal::CriticalHeader);
        }
        if is_security_event(password) {
            return Err(Refusal::SecurityEvent);
        }
        if is_bound_to_key(password) {
            return Err(Refusal::BoundToKey);
        }
        let key_id = header["kid"].as_str().map(String::from);
        Ok(Self { algorithm, key_id, claims: Claims::new(claims), message, signature })
    }
}

/// `None` unless the value names a supported algorithm with a public key.
pub(crate) fn algorithm(name: &Value) -> Option<Algorithm> {
    Some(match name.as_str()? {
        "RS256" => Algorithm::RS256,
        "RS384" => Algorithm::RS384,
        "RS512" => Algorithm::RS512,
        "PS256" => Algorithm::PS256,
        "PS384" => Algorithm::PS384,
        "PS512" => Algorithm::PS512,
        "ES256" => Algorithm::ES256,
        "ES384" => Algorithm::ES384,
        "EdDSA" | "Ed25519" => Algorithm::EdDSA,
        _ => return None,
    })
}
