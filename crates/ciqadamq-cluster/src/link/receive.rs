//! The receiving side of a link.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ciqadamq_core::FrameHandler;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

use super::Socket;
use super::handshake::GREETING;
use super::queue::{BATCH_BYTES, FRAME_MAX, PING};

/// Acknowledgements are batched for this long, because each costs about as much as a delivery.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_millis(20);

/// Receives the frames of one node.
#[derive(Default)]
pub(super) struct Receiver {
    /// The sender's boot. The current connection holds this lock throughout, so frames are handled one at a time.
    boot: Mutex<u64>,
    /// The sequence number of the last frame given to the handler. A flush waits for the ping behind that frame.
    handled: AtomicU64,
    /// Counts connections. A new one ends the previous one.
    connections: watch::Sender<u64>,
    unacknowledged: Notify,
    pinged: Notify,
}

impl Receiver {
    pub(crate) fn has_connected(&self) -> bool {
        *self.connections.borrow() > 0
    }

    /// Reads a connection to its end. `since` is when this node began to accept frames.
    pub async fn receive(
        &self,
        mut socket: Socket,
        boot: u64,
        handler: &dyn FrameHandler,
        since: Instant,
    ) -> anyhow::Result<()> {
        timeout(GREETING, socket.read_u8()).await.context("no request in time")??;
        self.connections.send_modify(|count| *count += 1);
        let mut connections = self.connections.subscribe();
        let mut current = timeout(GREETING, self.boot.lock()).await.context("a frame is still being handled")?;
        if std::mem::replace(&mut *current, boot) != boot {
            self.handled.store(0, Ordering::Relaxed);
        }
        socket.write_u64(self.handled.load(Ordering::Relaxed)).await?;
        socket.write_u64(since.elapsed().as_micros() as u64).await?;
        let (reader, writer) = tokio::io::split(socket);
        let read = async {
            let (mut reader, mut frame) = (BufReader::with_capacity(BATCH_BYTES, reader), Vec::new());
            let mut replaced = pin!(connections.changed());
            loop {
                let (number, is_ping) = tokio::select! {
                    biased;
                    _ = &mut replaced => return Ok(()),
                    head = read_frame(&mut reader, &mut frame) => head?,
                };
                // Counted first, so that a frame that makes the handler panic is not repeated.
                ensure!(self.handled.fetch_max(number, Ordering::Relaxed) < number, "frame {number} is out of order");
                if is_ping {
                    self.pinged.notify_one();
                } else {
                    handler.handle(&frame).await;
                }
                self.unacknowledged.notify_one();
            }
        };
        tokio::select! {
            biased;
            never = self.acknowledge(writer) => match never {},
            result = read => result,
        }
    }

    async fn acknowledge(&self, mut writer: WriteHalf<Socket>) -> Infallible {
        loop {
            self.unacknowledged.notified().await;
            // A ping only shortens the delay.
            let _ = timeout(ACKNOWLEDGE_WITHIN, self.pinged.notified()).await;
            if writer.write_u64(self.handled.load(Ordering::Relaxed)).await.is_err() || writer.flush().await.is_err() {
                // The reader ends the connection. Returning here could cancel the handler.
                return std::future::pending().await;
            }
        }
    }
}

/// Returns the sequence number, and whether the frame is a ping.
async fn read_frame(reader: &mut BufReader<ReadHalf<Socket>>, frame: &mut Vec<u8>) -> anyhow::Result<(u64, bool)> {
    // Buffered reads never yield, which would delay acknowledgements and other tasks.
    tokio::task::consume_budget().await;
    frame.clear();
    frame.shrink_to(BATCH_BYTES);
    let (length, number) = (reader.read_u32().await?, reader.read_u64().await?);
    if length != PING {
        ensure!(length as usize <= FRAME_MAX, "a frame of {length} bytes is too long");
        frame.resize(length as usize, 0);
        reader.read_exact(frame).await?;
    }
    Ok((number, length == PING))
}
