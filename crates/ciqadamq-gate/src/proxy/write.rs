//! Writes the header that an engine's listener reads.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{V2_SIGNATURE, V2_TCP4, V2_TCP6};

/// Version 2, command PROXY.
const V2_PROXY: u8 = 0x21;

/// A version 2 header: 28 bytes for an IPv4 source, 52 for IPv6. A destination of the other family is adapted to it.
pub(crate) fn encode_v2(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let mut header = Vec::with_capacity(52);
    header.extend_from_slice(&V2_SIGNATURE);
    header.push(V2_PROXY);
    match (source.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            header.extend_from_slice(&[V2_TCP4, 0, 12]);
            header.extend_from_slice(&from.octets());
            header.extend_from_slice(&to.octets());
        }
        (IpAddr::V4(from), IpAddr::V6(_)) => {
            // The engine reads only the source, which must stay an IPv4 address.
            header.extend_from_slice(&[V2_TCP4, 0, 12]);
            header.extend_from_slice(&from.octets());
            header.extend_from_slice(&Ipv4Addr::UNSPECIFIED.octets());
        }
        (IpAddr::V6(from), to) => {
            header.extend_from_slice(&[V2_TCP6, 0, 36]);
            header.extend_from_slice(&from.octets());
            header.extend_from_slice(&to_v6(to).octets());
        }
    }
    header.extend_from_slice(&source.port().to_be_bytes());
    header.extend_from_slice(&destination.port().to_be_bytes());
    header
}

fn to_v6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    }
}
