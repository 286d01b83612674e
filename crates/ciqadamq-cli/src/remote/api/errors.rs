//! Turns a wrong address, a failed request or a refusal into a message that says what to do.

use std::error::Error;

use ciqadamq_api::ErrorBody;
use reqwest::{StatusCode, Url};

use crate::remote::Failure;

/// The API's refusals whose remedy is a command, by the start of their text.
const REMEDIES: [(&str, &str); 6] = [
    ("no such user", "`ciqadamq users list` shows the names, which are case-sensitive"),
    ("user exists", "change it with `ciqadamq users set`, or choose another name"),
    ("no such session", "`ciqadamq sessions list` shows the client ids"),
    ("no such queue", "`ciqadamq queues list` shows the names; for a shared group, add --group"),
    ("no such member", "`ciqadamq cluster status` shows the node ids"),
    (
        "no such path",
        "give --api without a path such as /api/v1, and use the node's version of ciqadamq or upgrade the node",
    ),
];

/// What OpenSSL and rustls say about a plain HTTP response.
const NOT_TLS: [&str; 3] = ["wrong version number", "packet length too long", "corrupt message"];

/// Checks the value of `--api`.
pub(super) fn check_url(base: &str) -> Result<(), Failure> {
    let is_usable =
        |url: &Url| matches!(url.scheme(), "http" | "https") && url.query().is_none() && url.fragment().is_none();
    if Url::parse(base).is_ok_and(|url| is_usable(&url)) {
        return Ok(());
    }
    // The scheme is not guessed, because the token must not go out unencrypted by mistake.
    let has_host = !base.contains("://") && base.parse::<u16>().is_err();
    let completed =
        Some(format!("http://{base}")).filter(|url| has_host && Url::parse(url).is_ok_and(|url| is_usable(&url)));
    let remedy = match completed {
        Some(url) => format!("use --api {url}, or https:// if the API has a certificate"),
        None => "use http://HOST:PORT or https://HOST:PORT, such as http://127.0.0.1:8090".into(),
    };
    Err(Failure::Usage(format!("--api `{}` is not an HTTP URL; {remedy}", base.escape_debug())))
}

/// A request that got no response.
pub(super) fn unreachable(base: &str, error: &reqwest::Error) -> Failure {
    let causes = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    let is_https = base.starts_with("https:");
    let remedy = if cause.contains("the configured certificate") {
        "run `ciqadamq check-config`, and correct the TLS file that it names"
    } else if cause.contains("certificate") {
        "use a host name that the certificate lists, and set SSL_CERT_FILE to the file of its CA"
    } else if error.is_timeout() && !error.is_connect() {
        "the node is overloaded or paused; check whether a change was applied before you repeat it"
    } else if is_https && NOT_TLS.iter().any(|text| cause.contains(text)) {
        "this port does not speak TLS; use http://"
    } else if error.is_connect() {
        "check that the node is running, and that --api is its api.addr"
    } else if is_https {
        "check that this is the port of the API, not an MQTT port"
    } else {
        "check that this is the port of the API, not an MQTT port, and use https:// if the API has a certificate"
    };
    Failure::Unreachable(format!("no response from {base}: {cause}; {remedy}"))
}

/// A response with an error status.
pub(super) fn refusal(status: StatusCode, text: &str) -> Failure {
    if status == StatusCode::UNAUTHORIZED {
        return Failure::Refused("the node rejected the token; use --token-file to specify a valid one".into());
    }
    let Ok(ErrorBody { error, .. }) = serde_json::from_str(text) else {
        return Failure::Refused(format!("the node responded with {status}; check --api"));
    };
    Failure::Refused(match REMEDIES.iter().find(|(problem, _)| error.starts_with(problem)) {
        Some((problem, remedy)) => format!("{problem}; {remedy}"),
        None if status == StatusCode::METHOD_NOT_ALLOWED => format!("{error}; this command needs a newer node"),
        None => error,
    })
}
