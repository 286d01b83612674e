//! Carries announcements on a connection of their own, so that SUBACK does not wait behind queued frames.
//!
//! Each node long-polls the others. A request is one byte, and confirms the previous response. A response is a length
//! (4 bytes) and an update. A complete update grants a lease, which the poller counts from its request and the other
//! side from its response. A poller without a lease forwards every message to that node. The subscriber's node can
//! therefore stop waiting for a paused or disconnected peer without missing its messages.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ciqadamq_core::NodeId;
use ciqadamq_os::ticks::next_tick;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::debug;

use super::local::{LocalFilters, UPDATE_BYTES, Update};
use super::remote::RemoteFilters;
use crate::link::Socket;
use crate::link::dial::{RETRY, connect};
use crate::link::handshake::FILTERS;
use crate::member::Member;

/// A request is answered within this time even if nothing has changed. A lease counts from the request, so it must
/// outlast two of these waits.
const RENEW_EVERY: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Answers a node's requests until the connection ends.
pub(crate) async fn serve(filters: &LocalFilters, mut socket: Socket, node: NodeId) -> anyhow::Result<()> {
    let cursor = filters.cursor(node);
    let mut sent = None;
    loop {
        timeout(TIMEOUT, socket.read_u8()).await.context("no request in time")??;
        if let Some(generation) = sent {
            cursor.confirm(generation);
        }
        // A change only shortens the wait.
        let _ = timeout_at(next_tick(RENEW_EVERY), cursor.changed.notified()).await;
        let Some(update) = cursor.next_update() else { return Ok(()) };
        sent = update.complete;
        let body = postcard::to_stdvec(&update)?;
        let response = [&(body.len() as u32).to_be_bytes(), &body[..]].concat();
        let write = async {
            socket.write_all(&response).await?;
            socket.flush().await
        };
        timeout(TIMEOUT, write).await.context("the node does not read")??;
    }
}

/// Polls a node whenever it is a target.
pub(crate) async fn follow(member: Arc<Member>, node: NodeId, filters: Arc<RemoteFilters>) {
    loop {
        let boot = member.liveness.target_boot(node);
        if boot.is_none() {
            filters.reset();
        }
        tokio::select! {
            Err(error) = poll(&member, node, &filters), if boot.is_some() => {
                debug!(node, error = format!("{error:#}"), "filter feed ended");
                sleep(RETRY).await;
            }
            // A lease does not bind the node's next boot.
            () = member.liveness.target_changed(node, boot) => filters.reset(),
            () = filters.reload.notified() => {}
        }
    }
}

async fn poll(member: &Member, node: NodeId, filters: &RemoteFilters) -> anyhow::Result<Infallible> {
    let mut socket = BufReader::new(connect(member, node, FILTERS).await);
    filters.reset();
    loop {
        let asked = Instant::now();
        filters.apply(timeout(TIMEOUT, request(&mut socket)).await.context("no response in time")??, asked);
    }
}

async fn request(socket: &mut BufReader<Socket>) -> anyhow::Result<Update> {
    socket.write_u8(0).await?;
    let length = socket.read_u32().await? as usize;
    ensure!(length <= 2 * UPDATE_BYTES, "an update of {length} bytes is too long");
    let mut body = vec![0; length];
    socket.read_exact(&mut body).await?;
    Ok(postcard::from_bytes(&body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_idle_feed_responds_four_times_a_second_at_most() {
        let (near, far) = tokio::io::duplex(64);
        let filters = LocalFilters::new(1);
        let mut socket = BufReader::<Socket>::new(Box::new(near));
        let start = Instant::now();
        // The first response is the list of filters, and the second can follow it at once.
        let requests = async {
            for _ in 0..6 {
                assert!(request(&mut socket).await.unwrap().complete.is_some());
            }
        };
        tokio::select! {
            ended = serve(&filters, Box::new(far), 2) => panic!("{ended:?}"),
            () = requests => assert!(start.elapsed() >= Duration::from_secs(1)),
        }
    }
}
