//! `GET /api/v1/trace`: polls all nodes for a client's packets, and streams them as JSON Lines.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_api::TraceLine;
use ciqadamq_core::{NodeId, Trace, TraceBatch, TraceEvent, excerpt};
use futures::{StreamExt as _, stream};
use salvo::Depot;
use salvo::http::{Request, ResBody};
use salvo::oapi::endpoint;
use tokio::time::{Instant, sleep};

use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const SECONDS_DEFAULT: usize = 60;
const SECONDS_MAX: usize = 3600;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// An idle stream sends an empty line this often, which keeps proxies from closing it.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// After a longer pause between two polls, the nodes may have ended the trace.
const PAUSE_MAX: Duration = Duration::from_secs(4);

struct Follower {
    call: Call,
    trace: Trace,
    /// `None` after the last line.
    deadline: Option<Instant>,
    polled: Instant,
    unreachable: Vec<NodeId>,
}

/// Trace a client or a user
///
/// Streams packets and ACL decisions from all nodes, one JSON object per line, without passwords or payloads. Skip empty
/// lines. Give `clientid`, `username` or both. 503 if 16 traces are running.
#[endpoint(
    operation_id = "trace", tags("sessions"),
    parameters(
        ("clientid" = Option<String>, Query, description = "only this client id"),
        ("username" = Option<String>, Query, description = "only connections with this login name"),
        ("seconds" = Option<u32>, Query, minimum = 1, maximum = 3600, description = "duration; default 60"),
    ),
    responses((status_code = 200, description = "the events", content_type = "application/x-ndjson", body = TraceLine))
)]
pub(crate) async fn stream_trace(req: &mut Request, depot: &mut Depot) -> Answer {
    let (call, mut query) = (Call::of(depot)?.clone(), Query::of(req)?);
    let seconds = query.number("seconds", SECONDS_MAX)?.unwrap_or(SECONDS_DEFAULT);
    let trace = Trace { id: rand::random(), client_id: query.take("clientid"), username: query.take("username") };
    let (client_id, username) = (trace.client_id.as_deref().map(excerpt), trace.username.as_deref().map(excerpt));
    if client_id.or(username).is_none_or(str::is_empty) {
        return Err(ApiError::bad_request("give `clientid` or `username`"));
    }
    call.operations()?.poll_trace(&trace).await?;
    tracing::info!(client_id, username, seconds, by = call.by, peer = call.peer(), "trace started");
    let deadline = Some(Instant::now() + Duration::from_secs(seconds as u64));
    let follower = Follower { call, trace, deadline, polled: Instant::now(), unreachable: Vec::new() };
    let first = vec![follower.note("started", format!("tracing for {seconds} s"))];
    let rest = stream::unfold(follower, |mut follower| async { Some((follower.next().await?, follower)) });
    Ok(Reply::bytes("application/x-ndjson", ResBody::stream(stream::iter([first]).chain(rest).map(encode))))
}

impl Follower {
    /// Waits for lines until the next heartbeat is due.
    async fn next(&mut self) -> Option<Vec<TraceLine>> {
        let (deadline, heartbeat, mut lines) = (self.deadline?, Instant::now() + HEARTBEAT, Vec::new());
        while lines.is_empty() && Instant::now() < heartbeat {
            sleep(POLL_INTERVAL).await;
            if std::mem::replace(&mut self.polled, Instant::now()).elapsed() > PAUSE_MAX {
                lines.push(self.note("warning", "events may be missing: the stream is read too slowly".into()));
            }
            let end = match self.call.operations().ok()?.poll_trace(&self.trace).await {
                Ok(batch) => {
                    self.append(batch, &mut lines);
                    (Instant::now() >= deadline).then(|| "time limit reached".into())
                }
                Err(error) => Some(error.to_string()),
            };
            if let Some(reason) = end {
                lines.push(self.note("ended", reason));
                self.deadline = None;
            }
        }
        Some(lines)
    }

    fn append(&mut self, TraceBatch { events, lost, unreachable }: TraceBatch, lines: &mut Vec<TraceLine>) {
        for TraceEvent { at, node, client_id, kind, detail } in events {
            lines.push(TraceLine { at, node, clientid: Some(client_id), kind, detail });
        }
        if lost > 0 {
            lines.push(self.note("warning", format!("{lost} events were skipped")));
        }
        for node in unreachable.iter().filter(|node| !self.unreachable.contains(node)) {
            lines.push(self.note("warning", format!("node {node} does not respond; its events are missing")));
        }
        self.unreachable = unreachable;
    }

    fn note(&self, kind: &str, detail: String) -> TraceLine {
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        TraceLine { at, node: self.call.app.this.view.node_id(), clientid: None, kind: kind.into(), detail }
    }
}

fn encode(lines: Vec<TraceLine>) -> serde_json::Result<String> {
    Ok(lines.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?.join("\n") + "\n")
}
