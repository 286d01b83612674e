//! `ciqadamq trace`

use std::io::{ErrorKind, Write as _, stdout};
use std::time::Duration;

use ciqadamq_api::TraceLine;
use clap::{ArgGroup, Args, value_parser};
use serde_json::Value;

use super::api::{Api, query, read_or};
use super::text::{cell, optional, time};
use super::{Done, Failure};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").args(["client", "user"]).required(true).multiple(true))]
pub(crate) struct TraceArgs {
    /// Trace this client id
    #[arg(long, value_name = "CLIENTID")]
    client: Option<String>,
    /// Trace all connections with this login name
    #[arg(long, value_name = "USERNAME")]
    user: Option<String>,
    /// Stop after this many seconds, at most 3600
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
}

/// Prints each line as it arrives, and returns the last one.
pub async fn run(api: &Api, args: &TraceArgs, as_json: bool) -> Result<Done, Failure> {
    let target = query(&[("clientid", &args.client), ("username", &args.user)]);
    let path = format!("/api/v1/trace?seconds={}&{target}", args.seconds);
    let (mut response, mut buffer) = (api.follow(&path, Duration::from_secs(args.seconds)).await?, Vec::new());
    while let Ok(Some(chunk)) = response.chunk().await {
        buffer.extend_from_slice(&chunk);
        let complete = buffer.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
        for json in serde_json::Deserializer::from_slice(buffer.drain(..complete).as_slice()).into_iter::<Value>() {
            // Text that is not JSON is no line of a trace either.
            let json = json.unwrap_or_default();
            let event = read_or(&json, "is not a trace")?;
            let line = if as_json { json.to_string() } else { text(&event) };
            if event.kind == "ended" {
                return Ok(line.into());
            }
            match writeln!(stdout(), "{line}") {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(String::new().into()),
                Err(error) => return Err(Failure::Refused(format!("standard output: {error}"))),
            }
        }
    }
    Err(Failure::Unreachable("the connection to the node was lost during the trace".into()))
}

fn text(TraceLine { at, node, clientid, kind, detail }: &TraceLine) -> String {
    format!("{}  node {node}  {:7}  {}  {}", time(*at), cell(kind), optional(clientid), cell(detail))
}
