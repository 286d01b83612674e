//! Connects an accepted stream to the engine's loopback listener, for [`Gate::serve`](crate::Gate::serve).

use std::io;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tracing::debug;

use crate::engine::Engine;
use crate::handshake::{Limits, reject};
use crate::metrics::Failure;
use crate::peers::{EnginePeers, PeerGuard};
use crate::proxy;
use crate::pump::Pump;
use crate::stream::Accepted;

/// The engine as the destination of connections.
pub(crate) struct Loopback {
    pub(crate) engine: Engine,
    pub(crate) peers: EnginePeers,
    pub(crate) stall_timeout: Duration,
}

impl Loopback {
    /// Sends the client's address and first bytes to the engine, and returns the pump for the remaining bytes.
    pub(crate) async fn connect(
        &self,
        mut client: Accepted,
        limits: &mut Limits,
    ) -> Result<(Pump, PeerGuard), Failure> {
        let reason = match limits.keep(self.open(&client)).await {
            Ok(Ok((engine, entry))) => return Ok((Pump::new(client.stream, engine, self.stall_timeout), entry)),
            Ok(Err(error)) => {
                debug!(%error, "the engine does not take a connection");
                Failure::Engine
            }
            Err(reason) => reason,
        };
        reject(&mut client.stream, reason).await;
        Err(reason)
    }

    async fn open(&self, client: &Accepted) -> io::Result<(TcpStream, PeerGuard)> {
        let mut engine = self.engine.connect().await?;
        // The entry must exist before the engine sees the client, because its hooks look it up.
        let entry = self.peers.enter(client.peer, engine.local_addr()?);
        // One write, because the engine expects the whole header in its first read.
        let mut bytes = proxy::encode_v2(client.peer, client.local);
        bytes.extend_from_slice(&client.first_bytes);
        engine.write_all(&bytes).await?;
        Ok((engine, entry))
    }
}
