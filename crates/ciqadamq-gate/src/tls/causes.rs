//! Explains the errors of rustls whose names do not tell an operator what to do.

/// A part of an error's text, and its explanation. rustls does not export all the types that its errors wrap.
const CAUSES: [(&str, &str); 7] = [
    (
        "UnsupportedCertVersion",
        "X.509 v1 certificates are not supported; reissue it as v3 with a subjectAltName extension \
         (`openssl x509 -req` needs `-extfile` for that)",
    ),
    (
        "CaUsedAsEndEntity",
        "the peer's certificate is a CA certificate; list it in the CA file, or have a listed CA reissue it with \
         `basicConstraints=CA:FALSE`",
    ),
    (
        "UnsupportedSignatureAlgorithm",
        "the peer's certificate has an unsupported signature, such as SHA-1; reissue it with `-sha256`",
    ),
    (
        "BadSignature",
        "a signature of the peer is wrong, or its RSA key has fewer than 2048 bits; reissue such a certificate",
    ),
    (
        "SignatureAlgorithmsExtensionRequired",
        "the client names no signature algorithms, so it probably speaks only TLS 1.0 or 1.1; it needs TLS 1.2 or 1.3",
    ),
    ("NoKxGroupsInCommon", "the client offers no supported key exchange; it needs ECDHE with X25519, P-256 or P-384"),
    ("InvalidContentType", "the client does not speak TLS; turn on its TLS, or give it the plain port"),
];

/// Describes a TLS error, with its remedy if one is known.
pub(crate) fn explain(error: &dyn std::error::Error) -> String {
    let text = error.to_string();
    let known = CAUSES.iter().find(|(part, _)| text.contains(part));
    known.map_or(text, |(_, explanation)| (*explanation).into())
}
