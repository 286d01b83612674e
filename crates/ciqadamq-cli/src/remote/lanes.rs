//! `ciqadamq groups lanes ...`

use std::num::NonZeroUsize;

use ciqadamq_api::{Lane, LaneList, Purged, Resumed};
use clap::Args;
use serde_json::{Value, json};

use super::Failure;
use super::api::{Api, query, read};
use super::groups::{confirm, group_path};
use super::pages::Listing;
use super::table::align;
use super::text::{cell, messages, optional, time};

#[derive(Debug, Args)]
pub(crate) struct LanesArgs {
    /// NAME/FILTER
    group: String,
    /// Only the lane of this user id, also if it has no failure [default: all lanes that a failure delays]
    #[arg(long, value_name = "USERID", group = "lane")]
    sender: Option<String>,
    /// Only this lane
    #[arg(long, group = "lane")]
    id: Option<String>,
    /// End the waits now
    #[arg(long, group = "action")]
    resume: bool,
    /// Delete all messages of one lane, also its failing and parked ones
    #[arg(long, group = "action", requires = "lane")]
    delete: bool,
    /// Do not ask on a terminal before deleting
    #[arg(long)]
    yes: bool,
    /// List at most this many
    #[arg(long, value_name = "N", default_value = "100", conflicts_with = "action")]
    limit: NonZeroUsize,
}

pub(super) async fn run(api: &Api, args: &LanesArgs) -> Result<(String, Value), Failure> {
    let path = format!("{}/lanes", group_path(&args.group)?);
    let choice = [("sender", &args.sender), ("id", &args.id)];
    if args.resume {
        let body = api.post(&format!("{path}/resume?{}", query(&choice)), &json!({})).await?;
        let Resumed { resumed } = read(&body)?;
        return Ok((format!("resumed {resumed} {}", if resumed == 1 { "lane" } else { "lanes" }), body));
    }
    if args.delete {
        eprintln!("warning: this deletes all messages of the lane, also the good ones");
        confirm(args.yes)?;
        let body = api.delete(&format!("{path}?{}", query(&choice))).await?;
        let Purged { purged } = read(&body)?;
        return Ok((format!("deleted {}", messages(purged as u64)), body));
    }
    let listing = Listing::<LaneList>::read(api, &path, &choice, None, Some(args.limit)).await?;
    Ok((table(&listing), listing.into_json()))
}

fn table(listing: &Listing<LaneList>) -> String {
    if listing.items.is_empty() {
        return "no lane waits".into();
    }
    let head = ["ID", "SENDER", "TOPIC", "MESSAGES", "WAITS UNTIL"].map(String::from);
    let rows = listing.items.iter().map(|Lane { id, sender, topic, messages, retry_at }| {
        [cell(id), optional(sender), optional(topic), cell(messages), time(*retry_at)]
    });
    let mut lines = align([head].into_iter().chain(rows));
    lines.extend(listing.next.as_ref().map(|_| "there are more; raise --limit to see them".into()));
    lines.join("\n")
}
