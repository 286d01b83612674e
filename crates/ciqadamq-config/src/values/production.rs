//! `[production]`: what a site tells `check-config --production` about itself.

use std::net::IpAddr;

use ciqadamq_secrets::parse_address;

use super::auth_http::is_unencrypted;

/// The last labels of names that only a private network resolves. Kubernetes uses the first two.
const PRIVATE_DOMAINS: [&str; 3] = ["svc", "local", "internal"];

/// `[production]`
#[derive(Debug, Clone, Default)]
pub struct Production {
    /// Whether TLS ends at a proxy, behind which the nodes are in a private network.
    pub tls_at_proxy: bool,
    /// The keys of the findings that the site accepts.
    pub accept: Vec<String>,
}

impl Production {
    /// Whether requests to this URL leave the machine without TLS, and the proxy's private network if there is one.
    pub(crate) fn exposes(&self, url: &str) -> bool {
        let stays_private = || parse_address(url).is_ok_and(|url| url.host_str().is_some_and(is_private));
        is_unencrypted(url) && !(self.tls_at_proxy && stays_private())
    }
}

fn is_private(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V4(ip)) => ip.is_private(),
        Ok(IpAddr::V6(ip)) => ip.is_unique_local(),
        Err(_) => host.trim_end_matches('.').rsplit_once('.').is_none_or(|(_, last)| PRIVATE_DOMAINS.contains(&last)),
    }
}
