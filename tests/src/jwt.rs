//! JSON Web Tokens for the plugin rmqtt-auth-jwt.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac as _};
use serde_json::{Value, json};

use crate::BrokerOptions;

/// The key that [`with_secret`] gives to the plugin.
pub const SECRET: &str = "the key of these tests";

/// Makes the plugin accept the tokens that are signed with [`SECRET`].
pub fn with_secret(options: BrokerOptions) -> BrokerOptions {
    options.env("RMQTT_PLUGIN_RMQTT_AUTH_JWT_HMAC_SECRET", SECRET)
}

/// A token with these claims, and with the issuer and the audience of the plugin's sample file.
pub fn token(secret: &str, claims: &Value) -> String {
    let mut claims = claims.clone();
    claims["iss"] = "https://id.example.com".into();
    claims["aud"] = "ciqadamq".into();
    sign(secret, &claims)
}

/// A token with exactly these claims, signed with HS256.
pub fn sign(secret: &str, claims: &Value) -> String {
    let header = json!({"alg": "HS256", "typ": "JWT"});
    let signed = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let mac = Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes()).unwrap().chain_update(&signed);
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
}
