//! The task of one connection.
//!
//! It waits in one place, [`Client::poll_work`], for the socket, the mailbox, the log and its timer. It never blocks on
//! a write, so a client that does not read cannot delay its own takeover or another client.

mod admission;
mod ending;
mod epoch;
mod handshake;
mod held;
mod inbound;
mod large;
mod losses;
mod outbound;
mod pacer;
mod pings;
mod publish;
mod responses;
mod retained;
mod send;
mod socket;
mod troubles;

use std::future::poll_fn;
use std::num::NonZeroU16;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ciqadamq_codec::Encoder;
use ciqadamq_gate::Accepted;
use ciqadamq_memory_pool::Permit;
use ciqadamq_protocol::code;
use futures::FutureExt as _;
use rmqtt::hook::Hook;
use rmqtt::types::Reason;
use tokio::task::{unconstrained, yield_now};
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::warn;

use self::epoch::Told;
use self::held::Held;
use self::large::Large;
use self::outbound::Logged;
use self::pacer::Pacer;
use self::responses::Response;
use self::socket::Socket;
use crate::base::close::Close;
use crate::base::env::boxed;
use crate::base::mailbox::memory::Direction;
use crate::front::broker::{Broker, Restored};
use crate::publish::{Pipeline, Unconfirmed};
use crate::sessions::session::{EngineSession, Session};

/// The number of packets after which a busy task lets the others run. A publisher therefore cannot run far ahead of the
/// tasks that write its messages.
const TURN: usize = 1024;
/// Queueing or sending this many copies of messages counts as one packet.
const FAN_OUT_DISCOUNT: usize = 16;
/// The longest pause after one packet of a client that exceeds its publish rate.
pub(crate) const THROTTLE_MAX: Duration = Duration::from_secs(1);
/// How long a connection that is being taken over may go on reading the input that has arrived. That input may end in a
/// DISCONNECT.
const TAKEOVER_READ: Duration = Duration::from_millis(500);
/// Unwritten responses at which reading stops, in bytes.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// `Err` ends the connection.
type Flow<T = ()> = Result<T, Box<Close>>;

struct Client {
    broker: Arc<Broker>,
    session: Arc<Session>,
    engine: EngineSession,
    hooks: Arc<dyn Hook>,
    socket: Socket,
    encoder: Encoder,
    pipeline: Pipeline<Response>,
    /// The responses that have left the pipeline, and wait for other nodes.
    unconfirmed: Unconfirmed<Response>,
    /// Once a message has failed, no later one is delivered or acknowledged. The client sends them all again, in order.
    failure: Option<Box<Close>>,
    logged: Logged,
    /// The next message, if it is large. It stays here only while its private copy waits for memory.
    large: Option<Box<Large>>,
    pacer: Pacer,
    /// The oldest unacknowledged message at the latest PINGREQ.
    oldest_at_ping: Option<NonZeroU16>,
    /// The minute in which the client last counted as a publisher. It wraps around.
    counted_in: Option<u8>,
    /// `None` unless the client has subscribed to `$session/epoch`.
    epoch: Option<Box<Told>>,
    /// A copy of the limit in `engine.fitter`, which is too slow to ask for each message.
    in_flight_max: NonZeroU16,
    /// Set to the earliest deadline. A deadline that moves later does not reset it.
    timer: Option<Pin<Box<Sleep>>>,
    throttled_until: Option<Instant>,
    /// `None` unless a PUBLISH waits.
    held: Option<Box<Held>>,
    /// The permit of the PUBLISH that is handled next.
    permit: Option<Permit>,
    takeover_deadline: Option<Instant>,
    /// When the credential expires, if that ends the connection.
    expires_at: Option<Instant>,
    /// Work since the task last yielded; see [`TURN`].
    work: usize,
    /// The task has waited since its last step.
    has_waited: bool,
    /// Whether the protocol machine may hold further packets.
    has_input: bool,
    /// Whether a QoS 2 message has been refused. Some libraries send PUBREL even then.
    has_refused_exchange: bool,
    has_assigned_id: bool,
    is_v5: bool,
    /// Whether the client is a Mosquitto bridge, which must not get its own messages back.
    is_bridge: bool,
}

/// Serves a connection in a task, which `Connections::drain` stops.
pub(crate) fn spawn(restored: Restored, accepted: Accepted) {
    // Large futures are boxed, so that the task of an idle connection does not keep their memory.
    let handshake = Box::pin(async move {
        let Ok(broker) = restored.wait().await else {
            warn!(peer = %accepted.peer, "connection closed: the sessions are not restored yet");
            return None;
        };
        handshake::run(broker.clone(), accepted).await
    });
    tokio::spawn(async move {
        let Some(mut client) = handshake.await else { return };
        // Catch a hook's panic, which must not leave the session attached. The task yields by `TURN` and not by tokio's
        // cooperative budget, which also counts each lock.
        let ended = AssertUnwindSafe(unconstrained(client.run())).catch_unwind().await;
        let close =
            ended.unwrap_or_else(|_| Close::new(code::UNSPECIFIED_ERROR, Reason::from_static("internal error")));
        if close.is_loss() {
            Box::pin(client.wait_for_turn_to_end()).await;
        }
        Box::pin(client.finish(close)).await;
    });
}

impl Client {
    async fn run(&mut self) -> Box<Close> {
        if let Err(close) = Box::pin(self.accept()).await {
            return close;
        }
        loop {
            let has_messages = match poll_fn(|cx| self.poll_work(cx)).await {
                Ok(has_messages) => has_messages,
                Err(close) => return close,
            };
            if let Err(close) = boxed(|| self.step(has_messages)).await {
                return close;
            }
        }
    }

    async fn step(&mut self, has_messages: bool) -> Flow {
        self.spend(1).await;
        if !self.pipeline.is_empty() || !self.unconfirmed.is_empty() {
            boxed(|| self.advance_pipeline()).await?;
        }
        if has_messages {
            self.send_queued().await?;
        }
        self.follow_epoch(has_messages);
        self.handle_input().await
    }

    /// Writes and reads what the socket allows. Ready when there is work, with `true` if messages can be sent.
    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<Flow<bool>> {
        self.socket.wire.save_memory(self.broker.env().memory().must_save());
        self.socket.flush(cx);
        self.count_buffers();
        if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            return Poll::Ready(Err(Close::expired()));
        }
        let (has_messages, close) = self.poll_session(cx);
        // Send at once after a wake-up. The poll after this step notices whatever else has happened.
        let has_waited = std::mem::take(&mut self.has_waited);
        if has_waited && has_messages {
            return Poll::Ready(Ok(true));
        }
        let takeover = match close {
            Some(close) if close.code != Some(code::SESSION_TAKEN_OVER) || self.session.mailbox.is_superseded() => {
                return Poll::Ready(Err(close));
            }
            takeover => takeover,
        };
        self.throttled_until.take_if(|until| *until <= Instant::now());
        if let Some(held) = &mut self.held {
            held.poll_permit(cx);
            if takeover.is_some() {
                held.overdraw(self.broker.env().pool());
            }
        }
        let may_read = self.may_read();
        if may_read && !self.has_input {
            match self.socket.poll_read(cx) {
                Poll::Ready(Err(reason)) => self.end_input(Close::lost(*reason))?,
                read => self.has_input = read.is_ready(),
            }
        }
        if let Some(close) = takeover {
            let deadline = *self.takeover_deadline.get_or_insert_with(|| Instant::now() + TAKEOVER_READ);
            if !self.has_input && self.held.is_none() && !self.socket.has_unread_input() || deadline <= Instant::now() {
                return Poll::Ready(Err(close));
            }
        }
        let can_respond = self.pipeline.poll_front(cx).is_ready() || self.unconfirmed.poll_front(cx).is_ready();
        let has_work = can_respond || may_read && self.has_input || self.has_due_packet();
        let has_fired = if has_waited && has_work { false } else { self.poll_timer(cx)? };
        if has_fired || has_work || has_messages {
            return Poll::Ready(Ok(has_messages));
        }
        (self.work, self.has_waited) = (0, true);
        Poll::Pending
    }

    /// Returns whether messages can be sent, and the request to close if there is one. Also takes the messages that other
    /// tasks have encoded, and offers them a new batch.
    fn poll_session(&mut self, cx: &mut Context<'_>) -> (bool, Option<Box<Close>>) {
        let is_writable = self.socket.is_writable();
        if self.session.is_revoked() {
            return (false, Some(Close::revoked()));
        }
        let (can_send, close, encoded) = self.session.mailbox.with(|state| {
            let can_send = is_writable && state.close.is_none() && state.subscribing == 0 && self.can_send(state);
            state.is_blocked = !can_send && state.queue.counts().0 > 0;
            if !can_send {
                state.waker.get_or_insert_with(|| cx.waker().clone());
            }
            let offered = if is_writable && !can_send { self.empty_batch() } else { None };
            (can_send, state.close.clone(), std::mem::replace(&mut state.batch, offered))
        });
        if let Some(batch) = encoded.filter(|batch| batch.bytes() > 0) {
            self.socket.mqtt.append(batch);
            // The messages in the queue follow at once, and share the write.
            if !can_send {
                self.socket.flush(cx);
                self.count_buffers();
            }
        }
        (can_send, close)
    }

    /// Enforces the deadlines that have passed, and returns whether the timer fired.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> Flow<bool> {
        let stall = self.socket.stall_deadline(|| self.broker.settings().stall_timeout);
        let (keep_alive, silence) = (self.socket.mqtt.keep_alive_deadline(), self.pacer.deadline());
        let deadlines = [
            keep_alive.into_iter().chain(silence).min().map(|at| self.socket.instant(at)),
            stall,
            self.throttled_until,
            self.held.as_ref().and_then(|held| held.turn()).filter(|_| self.may_take_turn()),
            self.takeover_deadline,
            self.expires_at,
            self.pipeline.deadline(),
            self.epoch.as_ref().and_then(|told| told.deadline()),
            self.session.mailbox.next_measurement(),
        ];
        let Some(earliest) = deadlines.into_iter().flatten().min() else { return Ok(false) };
        match &mut self.timer {
            Some(timer) if earliest < timer.deadline() => timer.as_mut().reset(earliest),
            // The timer already has this task's waker.
            Some(timer) if !timer.is_elapsed() => return Ok(false),
            _ => {}
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(earliest)));
        if timer.poll_unpin(cx).is_pending() {
            return Ok(false);
        }
        let [keep_alive, silence] = [keep_alive, silence].map(|at| at.map(|at| self.socket.instant(at)));
        self.timer = None;
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|at| at <= Instant::now());
        if has_passed(silence) {
            self.pacer.widen(self.socket.now());
            self.logged.resume();
        }
        if has_passed(stall) && !self.socket.wire.check_progress() {
            return Err(Close::new(code::QUOTA_EXCEEDED, Reason::ConnectReadWriteTimeout));
        }
        if has_passed(keep_alive) {
            // The Keep Alive does not time out while the broker has not caught up with the client's packets. A memory
            // alarm is an exception, because it may last too long.
            let is_stopped = self.is_stopped_for_memory();
            let is_behind = self.has_input || is_stopped || self.held.as_ref().is_some_and(|held| !held.has_room());
            if !is_behind || self.is_output_full() || (is_stopped && self.broker.env().alarm().is_on()) {
                return Err(Close::new(code::KEEP_ALIVE_TIMEOUT, Reason::ConnectKeepaliveTimeout));
            }
            self.socket.restart_keep_alive();
        }
        Ok(true)
    }

    #[inline]
    fn count_buffers(&self) {
        let bytes = self.socket.buffered_bytes() + self.held.as_ref().map_or(0, |held| held.message_bytes());
        self.broker.env().memory().set_buffered(
            &self.session.mailbox,
            bytes,
            Direction::of_socket(self.socket.wire.is_full()),
        );
        self.session.mailbox.measure_progress(|| self.socket.wire.transferred());
    }

    fn may_handle(&self) -> bool {
        self.throttled_until.is_none()
            && !self.pipeline.is_full()
            && !self.unconfirmed.is_full()
            && !self.is_output_full()
    }

    fn is_output_full(&self) -> bool {
        self.socket.output_bytes() > RESPONSE_BYTES_MAX + self.broker.env().listener().max_packet_size as usize
    }

    /// Counts work, and yields at the end of a turn.
    async fn spend(&mut self, work: usize) {
        self.work += work;
        if self.work >= TURN {
            self.work = 0;
            yield_now().await;
        }
    }
}
