//! The sending side of a link.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use ciqadamq_core::{FrameHandler, NodeId};
use ciqadamq_os::ticks::sleep_to_tick;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use super::Socket;
use super::dial::{RETRY, connect};
use super::handshake::{FRAMES, GREETING};
use super::ledger::CHECK_EVERY;
use super::queue::{BATCH_BYTES, Queue};
use crate::member::Member;

/// A link without progress for this long is reconnected and reported.
pub(crate) const SILENT: Duration = Duration::from_secs(10);
const PING_EVERY: Duration = Duration::from_millis(500);
/// A long frame is written in pieces of this size.
const PIECE: usize = 2 * BATCH_BYTES;

/// Sends the queue while the node is a target, and discards it otherwise.
pub(super) async fn run(member: Arc<Member>, node: NodeId, queue: Arc<Queue>) {
    loop {
        let now = Instant::now();
        let boot = member.liveness.target_boot(node);
        queue.note_progress();
        let work = async {
            if boot.is_none() {
                // This repeats, because a publisher that was waiting for room can still add a frame.
                member.metrics.dropped.inc_by(queue.discard_before(now));
                return sleep(PING_EVERY).await;
            }
            loop {
                let Err(error) = transfer(&member, node, &queue).await;
                debug!(node, error = format!("{error:#}"), "connection to node ended");
                sleep(RETRY).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = member.liveness.target_changed(node, boot) => {}
        }
    }
}

/// Tells the session log what the node lacks, whenever the queue's ledger asks for that.
pub(super) async fn record_lag(handler: Arc<dyn FrameHandler>, node: NodeId, queue: Arc<Queue>) {
    let mut was_behind = false;
    loop {
        tokio::select! {
            () = sleep_to_tick(CHECK_EVERY) => {}
            () = queue.urgent_record.notified() => {}
        }
        let Some(record) = queue.due_record() else { continue };
        let lag = record.lag(Instant::now());
        let is_stored = handler.record_lag(node, lag).await;
        queue.recorded(record, is_stored);
        if is_stored && lag.is_behind != was_behind {
            was_behind = lag.is_behind;
            if lag.is_behind {
                info!(node, "node does not confirm messages; publishers no longer wait for it");
            } else {
                info!(node, "node has caught up; publishers wait for it again");
            }
        }
    }
}

async fn transfer(member: &Member, node: NodeId, queue: &Queue) -> anyhow::Result<Infallible> {
    let mut socket = connect(member, node, FRAMES).await;
    timeout(GREETING, resume(member, &mut socket, queue)).await.context("no response in time")??;
    info!(node, "connected to node");
    let (reader, mut writer) = tokio::io::split(socket);
    let write = async {
        let mut buffer = Vec::new();
        loop {
            queue.next_batch(&mut buffer).await;
            for piece in buffer.chunks(PIECE) {
                writer.write_all(piece).await?;
                // A long frame is acknowledged only when it is complete.
                if buffer.len() > PIECE {
                    queue.note_progress();
                }
            }
            writer.flush().await?;
            buffer.clear();
            buffer.shrink_to(PIECE);
        }
    };
    let read = async {
        let mut reader = BufReader::new(reader);
        loop {
            queue.acknowledge(reader.read_u64().await?);
        }
    };
    let ping = async {
        while queue.progress().elapsed() < SILENT {
            queue.ping();
            sleep_to_tick(PING_EVERY).await;
        }
    };
    tokio::select! {
        failed = write => failed,
        failed = read => failed,
        () = ping => bail!("the node is not acknowledging frames"),
    }
}

/// Asks the receiver for its last sequence number and for how long it has accepted frames.
///
/// Older frames were meant for an earlier boot. Their age decides, because this node may learn of a restart only after
/// it has queued frames for the new boot. The time is taken before the request, so that a delay drops none of those.
async fn resume(member: &Member, socket: &mut Socket, queue: &Queue) -> anyhow::Result<()> {
    let asked = Instant::now();
    socket.write_u8(0).await?;
    queue.resume(socket.read_u64().await?);
    if let Some(started) = asked.checked_sub(Duration::from_micros(socket.read_u64().await?)) {
        member.metrics.dropped.inc_by(queue.discard_before(started));
    }
    Ok(())
}
