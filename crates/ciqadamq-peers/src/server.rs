//! The serving end of a standing connection: it reads calls, runs their services and writes the responses, in one task.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{InternalService, InternalServices, ServiceError};
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use http::StatusCode;
use tokio::time::{Instant, Sleep, sleep};

use crate::frame::{CLOSING, FrameError, Framed, Stream};

/// The error text for an unknown service. Callers recognise a node that is still starting by it.
pub const NO_SUCH_SERVICE: &str = "this node has no such service";

/// A connection is not read while this many of its calls run.
const RUNNING_MAX: usize = 64;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The node at the other end of a standing connection, as the API that authenticated it sees it.
pub trait Caller: Send + Sync {
    /// The name of the caller's token, or `None` if that token is no longer valid. It is asked before each call.
    fn admitted_by(&self) -> Option<&'static str>;

    /// The caller's address, for audit events.
    fn address(&self) -> &str;

    /// Counts a response with its HTTP status.
    fn responded(&self, status: u16, elapsed: Duration);
}

/// The time limits of a standing connection. The stream itself must limit how long a write waits.
#[derive(Debug, Clone, Copy)]
pub struct CallLimits {
    /// A connection without a call is closed after this long.
    pub idle_timeout: Duration,
    /// The time for a call to arrive after its first byte. The response is due after twice this time.
    pub request_timeout: Duration,
}

/// Serves the calls on an upgraded connection until it closes, idles, or its token is no longer valid.
///
/// When `stop` completes, the calls in progress still get their responses. A caller that disconnects cancels its calls.
// The box keeps the loop's code in this crate. The caller's crate is optimised for size.
#[inline(never)]
pub fn serve_calls(
    stream: Box<dyn Stream>,
    services: Arc<InternalServices>,
    caller: Arc<dyn Caller>,
    limits: CallLimits,
    stop: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        let alarm = Alarm(Box::pin(sleep(limits.idle_timeout)));
        let mut connection = Connection {
            framed: Framed::new(stream),
            services,
            caller,
            limits,
            alarm,
            idle_since: Instant::now(),
            reading_since: None,
            started: VecDeque::new(),
        };
        if let Err(error) = connection.serve(stop).await {
            tracing::debug!(peer = connection.caller.address(), %error, "standing connection ended early");
        }
    })
}

struct Connection {
    framed: Framed,
    services: Arc<InternalServices>,
    caller: Arc<dyn Caller>,
    limits: CallLimits,
    alarm: Alarm,
    idle_since: Instant,
    /// When the first byte of the call that is being read arrived.
    reading_since: Option<Instant>,
    /// The same for each running call, oldest first.
    started: VecDeque<Instant>,
}

/// What the caller has done.
enum Input {
    BeganCall,
    SentCall(Result<Vec<u8>, FrameError>),
    Disconnected,
}

/// What happens when a time limit is reached.
#[derive(Clone, Copy)]
enum Timeout {
    Idle,
    Reading,
    Running,
}

impl Connection {
    async fn serve(&mut self, mut stop: Task) -> io::Result<()> {
        let mut running = FuturesOrdered::new();
        // Calls are still read while the connection is closing, because closing with unread bytes resets it and may lose
        // a response. They are not run.
        let mut is_closing = false;
        loop {
            if is_closing && running.is_empty() && self.reading_since.is_none() {
                return self.close(CLOSING, "").await;
            }
            let (timeout, since, limit) = self.next_timeout();
            tokio::select! {
                biased;
                Some((status, response)) = running.next() => self.respond(status, response).await?,
                () = &mut stop, if !is_closing && self.reading_since.is_none() => is_closing = true,
                input = read(&mut self.framed, self.reading_since.is_some()), if running.len() < RUNNING_MAX => match input {
                    Input::BeganCall => self.reading_since = Some(Instant::now()),
                    Input::SentCall(Ok(body)) => match self.caller.admitted_by().filter(|_| !is_closing) {
                        Some(by) => {
                            let service = self.framed.service().and_then(|name| self.services.get(name));
                            self.started.extend(self.reading_since.take());
                            running.push_back(run(service, body, by, self.caller.clone()));
                        }
                        None => (self.reading_since, is_closing) = (None, true),
                    },
                    Input::SentCall(Err(error)) => return self.refuse_frame(error).await,
                    Input::Disconnected => return Ok(()),
                },
                () = self.alarm.after(since, limit) => return self.time_out(timeout, since).await,
            }
        }
    }

    /// The time limit that is reached first, its start and its length.
    fn next_timeout(&self) -> (Timeout, Instant, Duration) {
        let CallLimits { idle_timeout, request_timeout } = self.limits;
        // A running call is older than the one that is being read, and is answered first.
        match (self.started.front(), self.reading_since) {
            (Some(started), _) => (Timeout::Running, *started, request_timeout.saturating_mul(2)),
            (None, Some(since)) => (Timeout::Reading, since, request_timeout),
            (None, None) => (Timeout::Idle, self.idle_since, idle_timeout),
        }
    }

    async fn respond(&mut self, status: StatusCode, response: Vec<u8>) -> io::Result<()> {
        if let Some(started) = self.started.pop_front() {
            self.caller.responded(status.as_u16(), started.elapsed());
        }
        self.framed.write_response(status, &response).await?;
        self.idle_since = Instant::now();
        Ok(())
    }

    async fn time_out(&mut self, timeout: Timeout, since: Instant) -> io::Result<()> {
        match timeout {
            Timeout::Idle => self.close(CLOSING, "").await,
            Timeout::Reading => {
                let text = format!("the body did not arrive within {} s", self.limits.request_timeout.as_secs_f32());
                self.refuse(StatusCode::REQUEST_TIMEOUT, &text, since).await
            }
            Timeout::Running => {
                let text = "the request timed out; a requested change may still be applied";
                self.refuse(StatusCode::GATEWAY_TIMEOUT, text, since).await
            }
        }
    }

    async fn refuse_frame(&mut self, error: FrameError) -> io::Result<()> {
        let status = match error {
            FrameError::Io(error) => return Err(error),
            FrameError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            FrameError::Malformed => StatusCode::BAD_REQUEST,
        };
        // The caller would take a refusal for the result of a call that has run.
        if !self.started.is_empty() {
            return Err(io::Error::other(error));
        }
        self.refuse(status, &error.to_string(), self.reading_since.unwrap_or_else(Instant::now)).await
    }

    /// Ends the connection with an error for its oldest call.
    async fn refuse(&mut self, status: StatusCode, text: &str, started: Instant) -> io::Result<()> {
        self.caller.responded(status.as_u16(), started.elapsed());
        self.close(status, text).await
    }

    async fn close(&mut self, status: StatusCode, text: &str) -> io::Result<()> {
        self.framed.write_response(status, text.as_bytes()).await?;
        self.framed.shutdown().await
    }
}

/// Waits for the first byte of a call, or for the rest of one that has begun. It is cancel safe.
async fn read(framed: &mut Framed, has_begun: bool) -> Input {
    if has_begun {
        Input::SentCall(framed.read_call().await)
    } else if framed.has_input().await {
        Input::BeganCall
    } else {
        Input::Disconnected
    }
}

async fn run(
    service: Option<Arc<dyn InternalService>>,
    body: Vec<u8>,
    by: &'static str,
    caller: Arc<dyn Caller>,
) -> (StatusCode, Vec<u8>) {
    let Some(service) = service else { return (StatusCode::NOT_FOUND, NO_SUCH_SERVICE.into()) };
    match service.call_from(body, by, caller.address()).await {
        Ok(response) => (StatusCode::OK, response),
        Err(ServiceError::BadRequest(text)) => (StatusCode::BAD_REQUEST, text.into()),
        Err(ServiceError::Unavailable(text)) => (StatusCode::SERVICE_UNAVAILABLE, text.into()),
    }
}

/// One timer for all deadlines of a connection. It moves to a later deadline only when it fires, so most calls do not set it.
struct Alarm(Pin<Box<Sleep>>);

impl Alarm {
    async fn after(&mut self, start: Instant, limit: Duration) {
        let Some(deadline) = start.checked_add(limit) else { return pending().await };
        if deadline < self.0.deadline() {
            self.0.as_mut().reset(deadline);
        }
        loop {
            self.0.as_mut().await;
            if self.0.deadline() >= deadline {
                return;
            }
            self.0.as_mut().reset(deadline);
        }
    }
}
