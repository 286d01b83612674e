//! Opens TCP connections to a host and port.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::dns::connected::Connected;
use crate::dns::lookups::{Attempts, Security};
use crate::dns::name::Name;

/// The next address is tried beside one that has been silent for this long (RFC 8305 §5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// While a name fails, its last address gets this many times as long as its last connection took.
const CONNECT_TIME_FACTOR: u32 = 4;
const PATIENCE_MIN: Duration = Duration::from_millis(20);

/// A host and a port. All endpoints of one host share its look-ups.
#[derive(Debug, Clone)]
pub struct Endpoint {
    name: Arc<Name>,
    port: u16,
    security: Security,
}

impl Endpoint {
    /// `host` is a DNS name or an IP address. An IPv6 address may have brackets.
    pub fn new(host: &str, port: u16) -> Self {
        Self { name: Name::shared(host.trim_matches(['[', ']'])), port, security: Security::Plain }
    }

    /// Says whether TLS verifies the host. If so, its last addresses are also safe while its name does not exist.
    pub fn with_tls(self, has_tls: bool) -> Self {
        Self { security: if has_tls { Security::Tls } else { Security::Plain }, ..self }
    }

    /// Reads `HOST:PORT`.
    pub fn parse(text: &str) -> io::Result<Self> {
        let endpoint = text.rsplit_once(':').and_then(|(host, port)| Some(Self::new(host, port.parse().ok()?)));
        endpoint.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("`{text}` is not HOST:PORT")))
    }

    /// The addresses for a new connection. The caller limits the time.
    pub async fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = self.name.addresses(self.security, Attempts::Repeated).await?;
        addresses.iter_mut().for_each(|address| address.set_port(self.port));
        Ok(addresses)
    }

    /// Connects to the first address that accepts, and sets `TCP_NODELAY`. The caller limits the time.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let mut addresses = self.addresses().await?;
        let Connected { address: connected, took } = *self.name.connected.lock();
        put_in_order(&mut addresses, connected);
        // A lasting fault is no news for an election, and the network may have become slower meanwhile.
        let least = if self.fault().is_some() { NEXT_ADDRESS_AFTER } else { PATIENCE_MIN };
        let patience = took.map_or(NEXT_ADDRESS_AFTER, |took| least.max(took * CONNECT_TIME_FACTOR));
        let began = Instant::now();
        let (address, socket) = first_to_accept(addresses, self.name.last_error(), patience).await?;
        self.name.connected.lock().note(address.ip(), began.elapsed());
        socket.set_nodelay(true)?;
        Ok(socket)
    }

    /// Why the host has no address, if it has none.
    pub fn unresolved(&self) -> Option<io::Error> {
        self.name.last_addresses(self.security).err()
    }

    /// Starts a look-up if one is due. Call this at least every second, to learn of a fault before a connection meets it.
    pub fn check(&self) {
        self.name.check();
    }

    /// Describes the fault if the look-ups of [`Self::check`] have been slow or failing for some seconds.
    pub fn fault(&self) -> Option<String> {
        self.name.fault()
    }
}

/// The address that has worked comes first, and then one of the other family.
fn put_in_order(addresses: &mut [SocketAddr], connected: Option<IpAddr>) {
    addresses.sort_by_key(|address| Some(address.ip()) != connected);
    if let [first, rest @ ..] = addresses
        && let Some(position) = rest.iter().position(|address| address.is_ipv4() != first.is_ipv4())
    {
        rest[..=position].rotate_right(1);
    }
}

/// If the name no longer resolves and its last addresses are silent, this fails after `patience` with `lookup_error`.
/// The host is then probably a container that has ended, and an election waits for that news.
async fn first_to_accept(
    addresses: Vec<SocketAddr>,
    mut lookup_error: Option<io::Error>,
    patience: Duration,
) -> io::Result<(SocketAddr, TcpStream)> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        attempts.extend(untried.next().map(|address| async move { (address, TcpStream::connect(address).await) }));
        let wait = if lookup_error.is_some() { patience } else { NEXT_ADDRESS_AFTER };
        match timeout(wait, attempts.next()).await {
            Ok(Some((address, Ok(socket)))) => return Ok((address, socket)),
            Ok(Some((address, Err(error)))) => {
                failure = io::Error::new(error.kind(), format!("cannot connect to {address}: {error}"));
            }
            Ok(None) => return Err(failure),
            Err(_) => {
                if let Some(error) = lookup_error.take_if(|_| untried.as_slice().is_empty()) {
                    return Err(error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn the_last_good_address_and_the_other_family_come_first() {
        let [a, b, c] = ["127.0.0.1:1", "127.0.0.2:1", "[::1]:1"].map(|text| text.parse::<SocketAddr>().unwrap());
        let mut addresses = [a, b, c];
        put_in_order(&mut addresses, Some(b.ip()));
        assert_eq!(addresses, [b, c, a]);
    }

    #[tokio::test]
    async fn a_refusing_or_silent_address_does_not_hide_the_next() {
        let [refusing, silent] = [(); 2].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        });
        // A listener with a full backlog ignores further connections.
        let silent = silent.listen(1).unwrap();
        let mut backlog = Vec::new();
        while let Ok(Ok(socket)) = timeout(NEXT_ADDRESS_AFTER, TcpStream::connect(silent.local_addr().unwrap())).await {
            backlog.push(socket);
        }
        let working = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [refusing.local_addr(), silent.local_addr(), working.local_addr()].map(Result::unwrap);
        assert_eq!(first_to_accept(addresses.into(), None, PATIENCE_MIN).await.unwrap().0, addresses[2]);
        let error = first_to_accept(vec![addresses[0]], None, PATIENCE_MIN).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);

        let no_name = || Some(io::Error::other("no name"));
        assert_eq!(first_to_accept(addresses.into(), no_name(), NEXT_ADDRESS_AFTER).await.unwrap().0, addresses[2]);
        let early = timeout(NEXT_ADDRESS_AFTER / 2, first_to_accept(vec![addresses[1]], no_name(), PATIENCE_MIN));
        assert_eq!(early.await.unwrap().unwrap_err().to_string(), "no name");
    }
}
