//! The task of one connection. It joins the stream, the state machine and the session.

mod delivering;
mod login;
mod publishing;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ciqadamq_core::{ExchangeName, QueueConnection, QueueError, RABBITMQ_VERSION, Settlement, excerpt};
use ciqadamq_gate::Accepted;
use ciqadamq_gate::transfer::Wire;
use ciqadamq_memory_pool::UNCOUNTED_UPLOAD_BYTES;
use futures::FutureExt as _;
use rmqtt::types::Publish;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep, timeout};
use tracing::{debug, info};

use crate::access::{Access, GENERATED_PREFIX};
use crate::intake::Intake;
use crate::plugin::Server;
use crate::protocol::{
    Code, Config, Connection, DIRECT_REPLY_TO, Ending, Event, Exception, ExchangeCall, Request, TIMEOUT_CHECK_PERIOD,
};
use crate::socket;

/// How long an ending connection may take to write its last frames and to get the client's response.
const CLOSE_WAIT: Duration = Duration::from_secs(2);
/// The number of events after which the task handles its output and lets other tasks run.
const TURN: usize = 256;

struct AmqpClient {
    server: Arc<Server>,
    wire: Wire,
    peer: SocketAddr,
    local: SocketAddr,
    amqp: Connection,
    access: Access,
    session: Option<Box<dyn QueueConnection<Publish>>>,
    /// The user's virtual host, or the error that `connection.open` will get. Clients expect such errors at that step,
    /// and not at the login.
    vhost: Result<String, Exception>,
    /// The deadline of the handshake, and afterwards the time of the next heartbeat.
    timer: Option<Pin<Box<Sleep>>>,
    /// The next check of the consumer timeouts.
    timeout_check: Option<Pin<Box<Sleep>>>,
    /// Whether the state machine may have further events.
    has_input: bool,
    intake: Intake,
    /// Whether the client has been told that the broker does not read for lack of memory.
    is_announced_blocked: bool,
}

/// How the loop of a connection ends.
enum End {
    /// The client has sent `connection.close`.
    Requested,
    /// The server has sent `connection.close`.
    Failed,
    Lost(String),
}

#[derive(Default)]
struct Work {
    has_progress: bool,
    is_timer_due: bool,
    is_timeout_check_due: bool,
}

pub(crate) async fn serve(server: Arc<Server>, Accepted { stream, peer, local, .. }: Accepted) {
    let config = &server.config;
    let name_prefix = format!("{GENERATED_PREFIX}{:024x}", rand::random::<u128>() >> 32);
    let reply_prefix = format!("{DIRECT_REPLY_TO}.{:032x}-", rand::random::<u128>());
    let (product, version) =
        if config.announces_rabbitmq { ("RabbitMQ", RABBITMQ_VERSION) } else { ("ciqadamq", config.version) };
    let mut client = AmqpClient {
        access: Access::new(config.clone(), &server.deps, name_prefix.clone()),
        amqp: Connection::new(Config {
            body_bytes_max: config.body_bytes_max,
            upload_bytes_min: UNCOUNTED_UPLOAD_BYTES,
            name_prefix,
            reply_prefix,
            product,
            version,
        }),
        timer: Some(Box::pin(sleep(config.handshake_timeout))),
        vhost: Ok(config.default_vhost.clone()),
        intake: Intake::new(server.deps.memory_pool.clone()),
        server,
        wire: Wire::new(stream),
        peer,
        local,
        session: None,
        timeout_check: None,
        has_input: false,
        is_announced_blocked: false,
    };
    // A hook that panics must not leave the session attached.
    let end = AssertUnwindSafe(client.run()).catch_unwind().await;
    client.finish(end.unwrap_or_else(|_| End::Lost("internal error".into()))).await;
}

impl AmqpClient {
    async fn run(&mut self) -> End {
        loop {
            if let Err(end) = self.step().await {
                return end;
            }
            if self.amqp.is_closing() {
                return End::Failed;
            }
        }
    }

    async fn step(&mut self) -> Result<(), End> {
        let work = poll_fn(|cx| self.poll_work(cx)).await.map_err(|error| End::Lost(error.to_string()))?;
        if work.is_timer_due {
            self.on_timer()?;
        }
        if work.has_progress {
            self.progress().await;
        }
        if self.amqp.is_running()
            && let Some(admitted) = self.intake.take_admitted()
        {
            self.go_on(admitted).await;
        }
        let mut events = 0;
        while self.has_input && self.may_take_input() && events < TURN {
            match self.amqp.poll_event() {
                Some(event) => self.handle(event).await?,
                None => self.has_input = false,
            }
            events += 1;
        }
        if self.may_deliver() {
            let deliveries = self.amqp.next_deliveries();
            self.deliver(deliveries).await;
        }
        if work.is_timeout_check_due {
            self.check_timeouts();
        }
        if self.amqp.has_unacknowledged() {
            self.timeout_check.get_or_insert_with(|| Box::pin(sleep(TIMEOUT_CHECK_PERIOD)));
        }
        self.send_flow();
        self.report_channel_failures();
        if events == TURN {
            yield_now().await;
        }
        Ok(())
    }

    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Work>> {
        self.wire.save_memory(self.session.as_ref().is_some_and(|session| session.must_save_memory()));
        let is_admitted = self.poll_intake(cx);
        // A failed write does not end the connection at once. The input that has arrived is still handled, and the end
        // of the input follows.
        let written = socket::poll_write(&mut self.wire, &mut self.amqp, cx);
        let write_error = match written {
            Poll::Ready(Err(error)) => Some(error),
            _ => None,
        };
        self.count_buffers();
        let may_read = self.may_take_input();
        if may_read && !self.has_input {
            self.has_input = socket::poll_read(&mut self.wire, &mut self.amqp, cx)?.is_ready();
        }
        if !(may_read && self.has_input) {
            self.intake.poll_pace(cx, || self.amqp.uploaded_bytes());
        }
        if let Some(error) = write_error.filter(|_| !self.amqp.has_room() || self.is_announced_blocked) {
            return Poll::Ready(Err(error));
        }
        let work = Work {
            has_progress: self.session.as_mut().is_some_and(|session| session.poll_progress(cx).is_ready()),
            is_timer_due: self.timer.as_mut().is_some_and(|timer| timer.poll_unpin(cx).is_ready()),
            is_timeout_check_due: self.timeout_check.take_if(|timer| timer.poll_unpin(cx).is_ready()).is_some(),
        };
        let is_due = work.is_timer_due || work.is_timeout_check_due;
        let has_input = (may_read && self.has_input) || is_admitted;
        let has_work = work.has_progress || is_due || has_input || self.may_deliver();
        if has_work { Poll::Ready(Ok(work)) } else { Poll::Pending }
    }

    /// Returns whether a wait for memory has ended, and tells the client of one that the alarm causes.
    fn poll_intake(&mut self, cx: &mut Context<'_>) -> bool {
        self.intake.renew_upload(|| self.amqp.uploaded_bytes());
        let session = self.session.as_ref();
        let is_admitted = self.intake.poll_waiting(cx, || session.is_some_and(|session| session.is_blocked()));
        let is_blocked = self.intake.is_blocked() || self.is_upload_paused();
        if is_blocked != std::mem::replace(&mut self.is_announced_blocked, is_blocked) {
            self.amqp.announce_blocked(is_blocked);
        }
        is_admitted
    }

    /// The part of the incomplete messages that a permit covers. The shedding limits the rest.
    fn covered_bytes(&self) -> usize {
        if self.intake.covers_upload() { self.amqp.uploaded_bytes().unwrap_or(0) } else { 0 }
    }

    fn is_upload_paused(&self) -> bool {
        self.amqp.partial_bytes() - self.covered_bytes() >= UNCOUNTED_UPLOAD_BYTES
            && self.session.as_ref().is_some_and(|session| session.pauses_uploads())
    }

    fn count_buffers(&mut self) {
        let own_bytes = self.amqp.buffer_bytes() - self.covered_bytes() + self.intake.waiting_bytes();
        let bytes = own_bytes + self.wire.kernel_bytes();
        let Some(session) = &mut self.session else { return };
        session.report_buffers(bytes, self.wire.is_full(), self.wire.transferred());
    }

    /// A message is read from the store only when the socket and the node's memory have room for it.
    fn may_deliver(&mut self) -> bool {
        let Some(session) = self.session.as_ref().filter(|_| !self.wire.is_full()) else { return false };
        self.amqp.limit_deliveries(session.read_bytes_max(), session.must_save_memory());
        self.amqp.may_deliver()
    }

    fn is_blocked(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_blocked())
    }

    fn may_take_input(&self) -> bool {
        self.amqp.has_room() && !self.is_held_back()
    }

    fn is_held_back(&self) -> bool {
        let is_full = self.session.as_ref().is_some_and(|session| !session.can_publish());
        is_full || self.intake.is_waiting() || self.is_upload_paused()
    }

    fn on_timer(&mut self) -> Result<(), End> {
        if !self.amqp.is_running() {
            return Err(End::Lost("the connection was not opened in time".into()));
        }
        if !self.amqp.tick(self.is_held_back() || (self.has_input && self.amqp.has_room())) {
            return Err(End::Lost("missed heartbeats".into()));
        }
        self.schedule_tick();
        Ok(())
    }

    /// Checks the consumer timeouts. The check is skipped while the broker is not reading, because the client's
    /// acknowledgements cannot arrive then.
    fn check_timeouts(&mut self) {
        let Some(session) = self.session.as_ref().filter(|_| !self.is_held_back()) else { return };
        let default = self.server.config.consumer_timeout_millis;
        self.amqp.check_timeouts(|queue| session.consumer_timeout_millis(queue).or(default));
        // A timeout closes a channel, which creates events for the broker.
        self.has_input = true;
    }

    fn schedule_tick(&mut self) {
        self.timer = self.amqp.tick_period().map(|period| Box::pin(sleep(period)));
    }

    async fn handle(&mut self, event: Event) -> Result<(), End> {
        match event {
            Event::Login { username, password } => self.log_in(username, password).await,
            Event::Open { vhost } => self.open(&vhost),
            Event::UpdateSecret(secret) => self.update_secret(secret).await,
            Event::Exchange(call) => self.exchange_call(*call).await,
            Event::Request(request) => self.request(request).await,
            Event::Upload(bytes) => {
                self.wire.note_large_input();
                self.intake.begin_upload(bytes);
            }
            Event::Publish(published) => {
                if let Some(admitted) = self.intake.admit(published, self.is_blocked()) {
                    self.go_on(admitted).await;
                }
            }
            Event::Close => return Err(End::Requested),
        }
        Ok(())
    }

    async fn exchange_call(&mut self, call: ExchangeCall) {
        self.send_flow();
        let Some(session) = &mut self.session else { return };
        let name = &call.name;
        let verdict = self.access.check_exchange(&**session, name, call.request.as_ref()).await;
        let result = match (verdict, &call.request) {
            (Err(error), _) => Err(error),
            (Ok(()), Some(request)) => session.change_exchange(name, request.clone()).await,
            (Ok(()), None) if *name == ExchangeName::Default => {
                Err(QueueError::Denied("the default exchange cannot be declared".into()))
            }
            (Ok(()), None) => self
                .server
                .exchanges()
                .exchange(name)
                .map(drop)
                .ok_or_else(|| QueueError::NoExchange(name.as_str().into())),
        };
        self.amqp.complete_exchange(call, result);
    }

    async fn request(&mut self, request: Request) {
        self.send_flow();
        let Some(session) = &mut self.session else { return };
        let mut asked = match request.untyped_declaration().filter(|_| self.server.config.has_quorum_default) {
            Some(mut declaration) => {
                let existing = self.server.deps.queues.queue(&request.queue).map(|queue| queue.settings);
                declaration.settings.default_to_quorum(existing.as_ref());
                declaration.into_request()
            }
            None => request.request.clone(),
        };
        let verdict = if self.amqp.is_reply_queue(&request.queue) {
            self.access.check_reply_request(&**session, &request.queue, &mut asked).await
        } else {
            self.access.check_request(&**session, &request.queue, &mut asked).await
        };
        let result = match verdict {
            Ok(queue) => session.request(&queue, asked).await,
            Err(error) => Err(error),
        };
        if request.needs_assignments() {
            self.progress().await;
        }
        let message = self.amqp.complete(request, result);
        self.deliver(message.into_iter().collect()).await;
        // Wait for progress, so that the next request finds the messages of a cancelled consumer back in their queue.
        self.progress().await;
    }

    async fn progress(&mut self) {
        let Some(session) = &mut self.session else { return };
        match session.progress().await {
            Ok(progress) => {
                // An outcome can close a channel, which creates events for the broker.
                self.has_input |= !progress.outcomes.is_empty();
                self.intake.note_outcomes(progress.outcomes.len());
                self.amqp.progress(progress);
            }
            Err(error) => self.fail(&error),
        }
    }

    fn send_flow(&mut self) {
        let Some(session) = &mut self.session else { return };
        let flow = self.amqp.take_flow();
        for (queue, limit) in flow.credits {
            session.set_credit(queue, limit);
        }
        for (queue, rank) in flow.ranks {
            session.set_rank(queue, rank);
        }
        for (ending, positions) in flow.settlements {
            match ending {
                Ending::Remove => session.settle(&positions, Settlement::Remove),
                Ending::Reject => session.reject(&positions),
                Ending::Requeue => session.settle(&positions, Settlement::Requeue),
                Ending::Unsent => session.settle(&positions, Settlement::Unsent),
            }
        }
    }

    /// Logs and counts the channels that were closed with an error. Many clients reopen a channel silently or publish
    /// without confirms, so the operator may be the only one to notice.
    fn report_channel_failures(&mut self) {
        for failure in self.amqp.take_channel_failures() {
            self.server.metrics.count_error(failure.code);
            let principal = self.session.as_ref().and_then(|session| session.principal());
            let username = principal.map(|principal| principal.subject().username);
            let reason = failure.to_string();
            if let Some(suppressed) = self.server.log.spend_about(failure.code as u16, (username, &reason)) {
                info!(peer = %self.peer, username, reason, suppressed, "AMQP channel closed with an error");
            }
        }
    }

    fn fail(&mut self, error: &QueueError) {
        self.amqp.fail(Code::ConnectionForced.with(error.to_string()));
    }

    /// Ends the connection. The session is released first, so that it does not have to wait for the socket to close.
    async fn finish(mut self, end: End) {
        let error = match &end {
            End::Requested => None,
            End::Failed => self.amqp.failure().map(ToString::to_string),
            End::Lost(reason) => Some(reason.clone()),
        };
        self.report_channel_failures();
        let fault = self.amqp.failure().map(|failure| failure.code).filter(|code| *code != Code::ConnectionForced);
        if let Some(code) = fault {
            self.server.metrics.count_error(code);
        }
        let reason = error.as_deref().map(excerpt);
        match fault.and_then(|code| self.server.log.spend_about(code as u16, (self.peer.ip(), reason))) {
            Some(suppressed) => info!(peer = %self.peer, reason, suppressed, "AMQP connection closed with an error"),
            None => debug!(peer = %self.peer, reason, "AMQP connection ended"),
        }
        self.send_flow();
        if let Some(session) = self.session.take() {
            session.close(error).await;
            self.server.metrics.connections.dec();
        }
        self.intake.clear();
        match end {
            End::Requested => self.amqp.accept_close(),
            End::Failed => {}
            End::Lost(_) => return,
        }
        // The client may be gone, or may never respond.
        if timeout(CLOSE_WAIT, self.complete_close()).await.is_err() && self.amqp.output_bytes() > 0 {
            self.wire.abandon();
        }
    }

    async fn complete_close(&mut self) -> io::Result<()> {
        loop {
            // A closing connection yields no events, but polling makes it read the client's response.
            self.amqp.poll_event();
            poll_fn(|cx| socket::poll_write(&mut self.wire, &mut self.amqp, cx)).await?;
            if self.amqp.is_closed() {
                break;
            }
            poll_fn(|cx| socket::poll_read(&mut self.wire, &mut self.amqp, cx)).await?;
        }
        self.wire.stream.shutdown().await?;
        // Read until the client closes. Closing with unread input would reset the connection, and the client could lose
        // the last frames.
        copy(&mut self.wire.stream, &mut sink()).await.map(drop)
    }
}
