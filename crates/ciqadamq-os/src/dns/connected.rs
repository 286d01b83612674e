//! What the latest connections to a host have shown.

use std::net::IpAddr;
use std::time::Duration;

/// TCP repeats a lost SYN after about this time (RFC 6298 §2.1).
const SYN_REPEATED_AFTER: Duration = Duration::from_millis(900);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Connected {
    pub(crate) address: Option<IpAddr>,
    pub(crate) took: Option<Duration>,
}

impl Connected {
    /// The time of a connection that has lost a packet, as at the end of a network fault, says nothing about the distance.
    pub(crate) fn note(&mut self, address: IpAddr, took: Duration) {
        self.address = Some(address);
        if took < SYN_REPEATED_AFTER {
            self.took = Some(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_syn_does_not_make_a_host_seem_distant() {
        let address = IpAddr::from([127, 0, 0, 1]);
        let mut connected = Connected::default();
        for (took_ms, remembered_ms) in [(1002, None), (2, Some(2)), (3002, Some(2)), (300, Some(300))] {
            connected.note(address, Duration::from_millis(took_ms));
            assert_eq!(connected.took, remembered_ms.map(Duration::from_millis));
            assert_eq!(connected.address, Some(address));
        }
    }
}
