//! Both ends of a connection prove that they know the nodes' credential, without sending it.
//!
//! The caller sends the connection's purpose, its node id, its boot and a nonce, and the receiver sends its own nonce.
//! Each then sends an HMAC-SHA256 of both nonces, both node ids and the purpose, keyed with the credential. A proof is
//! therefore useless on any other connection. With TLS, the handshake runs inside it.
//!
//! Nodes learn of a rotated credential at different times. For a while the receiver therefore also accepts the previous
//! one, and responds with whichever the caller used.

use std::time::Duration;

use anyhow::{Context as _, bail};
use ciqadamq_core::{NodeId, Secret};
use ciqadamq_gate::Duplex;
use hmac::{Hmac, Mac as _};
use rand::RngCore as _;
use sha2::Sha256;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The first bytes of a connection: its purpose and the protocol version.
pub(crate) type Magic = [u8; 16];
/// The caller sends frames.
pub(crate) const FRAMES: &Magic = b"CIQADAMQ-LINK-2\n";
/// The caller polls for announcements of Topic Filters.
pub(crate) const FILTERS: &Magic = b"CIQADAMQ-SUBS-2\n";
/// The rest of the connection is rmqtt's gRPC.
pub(crate) const GRPC: &Magic = b"CIQADAMQ-GRPC-2\n";
/// The time limit for each stage of opening a connection.
pub(crate) const GREETING: Duration = Duration::from_secs(5);

type Nonce = [u8; 32];

/// The nodes at the two ends of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Ends {
    pub caller: NodeId,
    pub called: NodeId,
}

fn nonce() -> Nonce {
    let mut nonce = Nonce::default();
    rand::rng().fill_bytes(&mut nonce);
    nonce
}

fn proof(
    credential: &Secret,
    magic: &Magic,
    side: &[u8],
    ends: Ends,
    theirs: &Nonce,
    ours: &Nonce,
) -> anyhow::Result<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(credential.expose()).context("the credential is not a valid key")?;
    for part in [magic, side, &ends.caller.to_be_bytes(), &ends.called.to_be_bytes(), theirs, ours] {
        mac.update(part);
    }
    Ok(mac)
}

/// The caller's side.
pub(crate) async fn call(
    socket: &mut dyn Duplex,
    magic: &Magic,
    ends: Ends,
    boot: u64,
    credential: &Secret,
) -> anyhow::Result<()> {
    let caller_nonce = nonce();
    let mut hello = Vec::with_capacity(64);
    hello.extend_from_slice(magic);
    hello.extend_from_slice(&ends.caller.to_be_bytes());
    hello.extend_from_slice(&boot.to_be_bytes());
    hello.extend_from_slice(&caller_nonce);
    socket.write_all(&hello).await?;
    let mut called_nonce = Nonce::default();
    socket.read_exact(&mut called_nonce).await.context("the other node closed the connection")?;
    let ours = proof(credential, magic, b"caller", ends, &called_nonce, &caller_nonce)?.finalize().into_bytes();
    socket.write_all(&ours).await?;
    let mut theirs = [0; 32];
    let heard = socket.read_exact(&mut theirs).await;
    heard.context("the other node rejected this node's credential; check that both have the same api.repl_token")?;
    if proof(credential, magic, b"called", ends, &called_nonce, &caller_nonce)?.verify_slice(&theirs).is_err() {
        bail!("the responding peer does not know the cluster credential");
    }
    Ok(())
}

/// The caller's claimed identity, before it is verified.
pub(crate) struct Caller {
    pub node: NodeId,
    pub boot: u64,
    caller_nonce: Nonce,
}

/// Reads what comes after the magic.
pub(crate) async fn hello(socket: &mut dyn Duplex) -> anyhow::Result<Caller> {
    let (node, boot) = (socket.read_u64().await?, socket.read_u64().await?);
    let mut caller_nonce = Nonce::default();
    socket.read_exact(&mut caller_nonce).await?;
    Ok(Caller { node, boot, caller_nonce })
}

/// The receiver's side. It accepts any of the `credentials`.
pub(crate) async fn answer(
    socket: &mut dyn Duplex,
    magic: &Magic,
    caller: &Caller,
    called: NodeId,
    credentials: &[Secret],
) -> anyhow::Result<()> {
    if credentials.is_empty() {
        bail!("the cluster credential is not available yet");
    }
    let ends = Ends { caller: caller.node, called };
    let called_nonce = nonce();
    socket.write_all(&called_nonce).await?;
    let mut theirs = [0; 32];
    socket.read_exact(&mut theirs).await?;
    for credential in credentials {
        let proof = |side| proof(credential, magic, side, ends, &called_nonce, &caller.caller_nonce);
        if proof(b"caller".as_slice())?.verify_slice(&theirs).is_ok() {
            socket.write_all(&proof(b"called")?.finalize().into_bytes()).await?;
            return Ok(());
        }
    }
    bail!("the caller does not know the cluster credential")
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Runs a handshake in which the caller uses `shown` and the receiver accepts `taken`. Returns both results.
    async fn meet(shown: &str, taken: &[&str]) -> (anyhow::Result<()>, anyhow::Result<()>) {
        meet_for(FRAMES, shown, taken).await
    }

    /// Like `meet`, for a caller that requests this kind of connection.
    async fn meet_for(magic: &Magic, shown: &str, taken: &[&str]) -> (anyhow::Result<()>, anyhow::Result<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let taken: Vec<Secret> = taken.iter().map(|text| Secret::new(*text)).collect();
        let called = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut magic = [0; FRAMES.len()];
            socket.read_exact(&mut magic).await?;
            let caller = hello(&mut socket).await?;
            assert_eq!((caller.node, caller.boot), (1, 42));
            answer(&mut socket, FRAMES, &caller, 2, &taken).await?;
            Ok(())
        };
        let calling = async {
            let mut socket = TcpStream::connect(addr).await.unwrap();
            call(&mut socket, magic, Ends { caller: 1, called: 2 }, 42, &Secret::new(shown)).await
        };
        tokio::join!(calling, called)
    }

    #[tokio::test]
    async fn the_handshake_needs_the_same_credential_on_both_sides() {
        let (calling, called) = meet("right", &["right"]).await;
        calling.unwrap();
        called.unwrap();
        let (calling, called) = meet("wrong", &["right"]).await;
        assert!(calling.unwrap_err().to_string().contains("api.repl_token"));
        assert!(called.unwrap_err().to_string().contains("does not know"));
    }

    #[tokio::test]
    async fn a_proof_is_of_no_use_on_another_kind_of_connection() {
        let (calling, called) = meet_for(FILTERS, "right", &["right"]).await;
        assert!(calling.is_err() && called.is_err());
    }

    #[tokio::test]
    async fn the_previous_credential_is_accepted_while_it_is_listed() {
        meet("old", &["new", "old"]).await.0.unwrap();
        assert!(meet("old", &["new"]).await.0.is_err());
    }

    #[tokio::test]
    async fn every_caller_is_refused_until_the_credential_is_known() {
        for shown in ["", "not-known-yet", "right"] {
            let (calling, called) = meet(shown, &[]).await;
            assert!(calling.is_err() && called.is_err(), "{shown}");
        }
    }
}
