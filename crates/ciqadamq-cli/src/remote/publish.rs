//! `ciqadamq publish`

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_api::{Encoding, NewMessage, Published};
use clap::Args;

use super::api::{Api, read};
use super::output::bad_file;
use super::{Done, Failure, input};

/// In base64, this and the longest topic fit the API's limit of 4 MiB.
const PAYLOAD_BYTES_MAX: u64 = 3_000_000;

#[derive(Debug, Args)]
pub(crate) struct PublishArgs {
    /// Topic Name
    topic: String,
    /// The payload. With --retain, an empty one deletes the topic's retained message
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    payload: Option<String>,
    /// Read the payload from a file, byte for byte; - is standard input
    #[arg(long, short, value_name = "FILE", conflicts_with = "payload")]
    file: Option<PathBuf>,
    /// 0, 1 or 2. At 1 and 2, the command waits until persistent sessions have the message on disk
    #[arg(long, short, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Replace the topic's retained message
    #[arg(long, short)]
    retain: bool,
    /// Send it to the topic of each of these userids, separated by commas. One level of the topic is {userid}
    #[arg(long, value_name = "USERIDS", value_delimiter = ',', conflicts_with = "retain")]
    to: Vec<String>,
    /// The events that it may cause, separated by commas: offline, delivered, or '' for none. The default is both
    #[arg(long, value_name = "EVENTS", value_delimiter = ',')]
    events: Option<Vec<String>>,
    /// Send it only to connected subscribers, and store it nowhere. It needs QoS 0
    #[arg(long, conflicts_with = "retain")]
    online_only: bool,
}

pub async fn run(api: &Api, args: &PublishArgs, as_json: bool) -> Result<Done, Failure> {
    let payload = match &args.file {
        Some(file) => read_payload(file).map_err(|error| bad_file(file, error))?,
        None => args.payload.clone().unwrap_or_default().into_bytes(),
    };
    let message = NewMessage {
        topic: args.topic.clone(),
        payload: STANDARD.encode(&payload),
        encoding: Encoding::Base64,
        qos: args.qos,
        retain: args.retain,
        userids: (!args.to.is_empty()).then(|| entries(&args.to)),
        properties: None,
        idempotency_key: None,
        events: args.events.as_deref().map(entries),
        online_only: args.online_only.then_some(true),
    };
    let json = api.post("/api/v1/publish", &message).await?;
    if as_json {
        return Ok(format!("{json:#}").into());
    }
    if message.userids.is_some_and(|userids| userids.is_empty()) {
        return Ok("the list names no user, so nothing was published".to_owned().into());
    }
    let Published { unmatched, no_session, .. } = read(&json)?;
    let remark = if unmatched.is_empty() { "" } else { ", but no subscription matches this topic" };
    let mut text = format!("published {} bytes to {}{remark}", payload.len(), args.topic);
    let userids: Vec<_> = no_session.into_iter().flatten().map(|user| user.userid).collect();
    if !userids.is_empty() {
        text += &format!("\nno session has subscribed for: {}", userids.join(", "));
    }
    Ok(text.into())
}

/// The entries of a list with commas, without spaces and empty ones.
fn entries(list: &[String]) -> Vec<String> {
    list.iter().map(|entry| entry.trim().to_owned()).filter(|entry| !entry.is_empty()).collect()
}

fn read_payload(file: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(input::open(file)?) };
    let mut payload = Vec::new();
    source.take(PAYLOAD_BYTES_MAX + 1).read_to_end(&mut payload)?;
    if payload.len() as u64 > PAYLOAD_BYTES_MAX {
        return Err(io::Error::other(format!("is longer than {PAYLOAD_BYTES_MAX} bytes; use an MQTT client")));
    }
    Ok(payload)
}
