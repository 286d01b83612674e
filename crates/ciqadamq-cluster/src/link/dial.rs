//! Opens connections to another node.

use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{LogBudget, NodeId};
use ciqadamq_os::dns::Endpoint;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Socket;
use super::handshake::{self, Ends, GREETING, Magic};
use crate::member::Member;

/// The pause before reconnecting. It doubles with each failure.
pub(crate) const RETRY: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// A connection fails when its data stays unacknowledged for this long. A tunnel has no other way to notice that.
#[cfg(target_os = "linux")]
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Retries until it succeeds. The caller cancels it when the node stops being a target.
pub(crate) async fn connect(member: &Member, node: NodeId, magic: &Magic) -> Socket {
    let warnings = LogBudget::new(1, Duration::from_secs(60));
    let report = |error: anyhow::Error| {
        if warnings.spend().is_some() {
            warn!(node, error = format!("{error:#}"), "cannot connect to node");
        }
    };
    retry(|failures| authenticated(member, node, magic, failures), report).await
}

/// Repeats `attempt`, which is given the number of failures so far, until it succeeds.
pub(crate) async fn retry<F>(attempt: impl Fn(usize) -> F, report: impl Fn(anyhow::Error)) -> Socket
where
    F: Future<Output = anyhow::Result<Socket>>,
{
    let (mut failures, mut pause) = (0, RETRY);
    loop {
        match timeout(GREETING, attempt(failures)).await.context("no response in time").flatten() {
            Ok(socket) => return socket,
            Err(error) => report(error),
        }
        sleep(pause).await;
        (failures, pause) = (failures + 1, (pause * 2).min(RETRY_MAX));
    }
}

/// Connects once, with TLS if it is configured and with the handshake.
pub(crate) async fn authenticated(
    member: &Member,
    node: NodeId,
    magic: &Magic,
    failures: usize,
) -> anyhow::Result<Socket> {
    let addr = address(member, node)?;
    let credentials = (member.deps.credentials)();
    // During a rotation the other node may know only one of them.
    let credential = credentials.get(failures % credentials.len().max(1));
    let credential = credential.context("the cluster credential is not available yet")?;
    let socket = open(Endpoint::parse(addr)?.with_tls(member.tls.is_some())).await?;
    let mut socket: Socket = match &member.tls {
        Some((_, tls)) => {
            let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
            tls.connect(host, socket).await.context("TLS handshake failed")?
        }
        None => Box::new(socket),
    };
    let ends = Ends { caller: member.config.node, called: node };
    handshake::call(&mut socket, magic, ends, member.liveness.own().boot, credential).await?;
    Ok(socket)
}

async fn open(endpoint: Endpoint) -> anyhow::Result<TcpStream> {
    let socket = endpoint.connect().await?;
    #[cfg(target_os = "linux")]
    limit_silence(&socket, SILENCE_MAX);
    Ok(socket)
}

/// Makes a connection fail when its data stays unacknowledged for this long. That includes data that is already sent.
#[cfg(target_os = "linux")]
pub(crate) fn limit_silence(socket: impl std::os::fd::AsFd, limit: Duration) {
    if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(socket, limit.as_millis() as u32) {
        tracing::debug!(%error, "cannot set TCP_USER_TIMEOUT on a connection to another node");
    }
}

fn address(member: &Member, node: NodeId) -> anyhow::Result<&str> {
    let prefix = format!("{node}@");
    let addr = member.config.raft.node_grpc_addrs.iter().find_map(|entry| entry.strip_prefix(&prefix));
    addr.context("the node is missing from cluster.node_grpc_addrs")
}
