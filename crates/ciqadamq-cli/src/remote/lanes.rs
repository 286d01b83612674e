//! `ciqadamq groups lanes ...`

use std::num::NonZeroUsize;

use ciqadamq_api::{Lane, LaneList, Purged, Resumed};
use clap::Args;
use serde_json::json;

use super::api::{Api, query, read};
use super::groups::{confirm, group_path};
use super::listing::{Table, raise_limit};
use super::pages::Pages;
use super::text::{cell, messages, optional, time};
use super::{Done, Failure};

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

pub(super) async fn run(api: &Api, args: &LanesArgs, as_json: bool) -> Result<Done, Failure> {
    let path = format!("{}/lanes", group_path(&args.group)?);
    let choice = [("sender", &args.sender), ("id", &args.id)];
    if args.resume {
        let body = api.post(&format!("{path}/resume?{}", query(&choice)), &json!({})).await?;
        let Resumed { resumed } = read(&body)?;
        return Ok(Done::of(
            format!("resumed {resumed} {}", if resumed == 1 { "lane" } else { "lanes" }),
            &body,
            as_json,
        ));
    }
    if args.delete {
        eprintln!("warning: this deletes all messages of the lane, also the good ones");
        confirm(args.yes)?;
        let body = api.delete(&format!("{path}?{}", query(&choice))).await?;
        let Purged { purged } = read(&body)?;
        return Ok(Done::of(format!("deleted {}", messages(purged as u64)), &body, as_json));
    }
    let pages = Pages::<LaneList>::new(api, &path)
        .filter("sender", args.sender.as_ref())
        .filter("id", args.id.as_ref())
        .range(None, Some(args.limit));
    let head = ["ID", "SENDER", "TOPIC", "MESSAGES", "WAITS UNTIL"];
    pages.print(Table { head, row: lane_row, empty: Some("no lane waits"), more: raise_limit }, as_json).await
}

fn lane_row(Lane { id, sender, topic, messages, retry_at }: &Lane) -> [String; 5] {
    [cell(id), optional(sender), optional(topic), cell(messages), time(*retry_at)]
}
