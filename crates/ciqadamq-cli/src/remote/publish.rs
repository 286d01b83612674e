//! `ciqadamq publish`

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use reqwest::Method;
use serde_json::json;

use super::api::Api;
use super::output::bad_file;
use super::{Done, Failure, input};

/// In base64, this and the longest topic fit the API's limit of 4 MiB.
const PAYLOAD_BYTES_MAX: u64 = 3_000_000;

#[derive(Debug, Args)]
pub struct PublishArgs {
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
}

pub async fn run(api: &Api, args: &PublishArgs, as_json: bool) -> Result<Done, Failure> {
    let payload = match &args.file {
        Some(file) => read_payload(file).map_err(|error| bad_file(file, error))?,
        None => args.payload.clone().unwrap_or_default().into_bytes(),
    };
    let mut message = json!({
        "topic": args.topic,
        "payload": STANDARD.encode(&payload),
        "encoding": "base64",
        "qos": args.qos,
        "retain": args.retain,
    });
    if !args.to.is_empty() {
        message["userids"] = args.to.iter().map(|userid| userid.trim()).filter(|userid| !userid.is_empty()).collect();
    }
    let body = api.call(Method::POST, "/api/v1/publish", Some(&message)).await?;
    if as_json {
        return Ok(format!("{body:#}").into());
    }
    if message["userids"] == json!([]) {
        return Ok("the list names no user, so nothing was published".to_owned().into());
    }
    let remark = if body["unmatched"] == json!([]) { "" } else { ", but no subscription matches this topic" };
    let mut text = format!("published {} bytes to {}{remark}", payload.len(), args.topic);
    let users = body["no_session"].as_array().into_iter().flatten();
    let userids: Vec<_> = users.filter_map(|user| user["userid"].as_str()).collect();
    if !userids.is_empty() {
        text += &format!("\nno session has subscribed for: {}", userids.join(", "));
    }
    Ok(text.into())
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
