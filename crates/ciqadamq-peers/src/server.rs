//! The serving end of a standing connection: it reads a call, runs its service and writes the response, in one task.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{InternalServices, ServiceError};
use reqwest::StatusCode;
use tokio::time::{Instant, Sleep, sleep};

use crate::frame::{CLOSING, FrameError, Framed, Stream};

/// The error text for an unknown service. Callers recognise older nodes by it.
pub const NO_SUCH_SERVICE: &str = "this node has no such service";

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
/// When `stop` completes, a call in progress still gets its response. A caller that disconnects cancels its call.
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
        let mut connection = Connection { framed: Framed::new(stream), services, caller, limits, alarm };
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
}

impl Connection {
    async fn serve(&mut self, mut stop: Task) -> io::Result<()> {
        let mut name = Vec::new();
        let mut idle_since = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return self.close(CLOSING, "").await,
                has_input = self.framed.has_input() => if !has_input {
                    return Ok(());
                },
                () = self.alarm.after(idle_since, self.limits.idle_timeout) => return self.close(CLOSING, "").await,
            }
            let started = Instant::now();
            let read = tokio::select! {
                biased;
                read = self.framed.read_call(&mut name) => read,
                () = self.alarm.after(started, self.limits.request_timeout) => {
                    let text = format!("the body did not arrive within {} s", self.limits.request_timeout.as_secs_f32());
                    return self.refuse(StatusCode::REQUEST_TIMEOUT, &text, started).await;
                }
            };
            let body = match read {
                Ok(body) => body,
                Err(FrameError::Io(error)) => return Err(error),
                Err(error @ FrameError::TooLarge) => {
                    return self.refuse(StatusCode::PAYLOAD_TOO_LARGE, &error.to_string(), started).await;
                }
                Err(error @ FrameError::Malformed) => {
                    return self.refuse(StatusCode::BAD_REQUEST, &error.to_string(), started).await;
                }
            };
            // The call is read first, because closing with unread bytes resets the connection and may lose the response.
            let Some(by) = self.caller.admitted_by() else { return self.close(CLOSING, "").await };
            let Some((status, response)) = self.run(&name, body, by, started).await else { return Ok(()) };
            self.caller.responded(status.as_u16(), started.elapsed());
            self.framed.write_response(status, &response).await?;
            idle_since = Instant::now();
        }
    }

    /// Returns `None` if the caller disconnects, or sends more before it has the response.
    async fn run(&mut self, name: &[u8], body: Vec<u8>, by: &str, started: Instant) -> Option<(StatusCode, Vec<u8>)> {
        let Some(service) = str::from_utf8(name).ok().and_then(|name| self.services.get(name)) else {
            return Some((StatusCode::NOT_FOUND, NO_SUCH_SERVICE.into()));
        };
        tokio::select! {
            biased;
            _ = self.framed.has_input() => None,
            outcome = service.call_from(body, by, self.caller.address()) => Some(match outcome {
                Ok(response) => (StatusCode::OK, response),
                Err(ServiceError::BadRequest(text)) => (StatusCode::BAD_REQUEST, text.into()),
                Err(ServiceError::Unavailable(text)) => (StatusCode::SERVICE_UNAVAILABLE, text.into()),
            }),
            () = self.alarm.after(started, self.limits.request_timeout.saturating_mul(2)) => {
                let text = "the request timed out; a requested change may still be applied";
                Some((StatusCode::GATEWAY_TIMEOUT, text.into()))
            }
        }
    }

    /// Refuses a call that was not read to its end, so the start of the next one is unknown.
    async fn refuse(&mut self, status: StatusCode, text: &str, started: Instant) -> io::Result<()> {
        self.caller.responded(status.as_u16(), started.elapsed());
        self.close(status, text).await
    }

    async fn close(&mut self, status: StatusCode, text: &str) -> io::Result<()> {
        self.framed.write_response(status, text.as_bytes()).await?;
        self.framed.shutdown().await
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
