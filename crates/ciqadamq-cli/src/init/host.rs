//! The name or address by which a node is reached.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use anyhow::ensure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    Name(String),
    Ip(IpAddr),
}

impl Host {
    pub(crate) const LOOPBACK: Self = Self::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST));

    /// The address, if only this machine can reach the host.
    pub fn loopback(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => ip.is_loopback().then_some(*ip),
            // RFC 6761 §6.3 reserves the subdomains too.
            Self::Name(name) => {
                (name == "localhost" || name.ends_with(".localhost")).then_some(Ipv4Addr::LOCALHOST.into())
            }
        }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.loopback().is_some()
    }
}

impl FromStr for Host {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let text = text.trim();
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            ensure!(!ip.is_unspecified(), "expected the address at which others reach the node");
            return Ok(Self::Ip(ip.to_canonical()));
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let has_labels = name.split('.').all(|label| !label.is_empty() && label.chars().all(is_plain));
        // Only digits and dots are a mistyped address.
        let has_letter = name.contains(|c: char| c.is_ascii_alphabetic());
        ensure!(has_labels && has_letter, "expected a host name or an IP address, without a scheme or a port");
        Ok(Self::Name(name.to_ascii_lowercase()))
    }
}

/// The form that a port may follow.
impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Ip(IpAddr::V4(ip)) => write!(f, "{ip}"),
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
        }
    }
}
