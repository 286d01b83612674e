//! The parts of `ciqadamq groups ...` for work queues.

use std::num::{NonZeroU32, NonZeroUsize};

use ciqadamq_api::{DeclareWork, FailedMessage, FailedMessageList, Purged, Retried, WorkQueue, WorkSettings};
use ciqadamq_core::FailedState;
use clap::Args;
use serde_json::json;

use super::api::{Api, read};
use super::groups::{confirm, group_path};
use super::listing::{Table, raise_limit};
use super::pages::Pages;
use super::text::{cell, messages, optional, time};
use super::{Done, Failure};

#[derive(Debug, Args)]
pub(crate) struct WorkArgs {
    /// Make it a work queue, which keeps each sender's order and retries failed messages [default: leave it as it is]
    #[arg(long)]
    work: bool,
    /// Let a sender have several messages in flight, as a shared login needs
    #[arg(long, requires = "work")]
    unordered: bool,
    /// Disconnect a worker once one message has been its oldest for this long [default: 60]
    #[arg(long, value_name = "SECS", requires = "work")]
    ack_wait_secs: Option<NonZeroU32>,
    /// Park a message that still fails this long after its first failure [default: 3600]
    #[arg(long, value_name = "SECS", requires = "work")]
    park_after_secs: Option<NonZeroU32>,
    /// Make a work queue a plain group again, which delivers its parked messages too
    #[arg(long, conflicts_with_all = ["work", "unordered", "ack_wait_secs", "park_after_secs"])]
    no_work: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FailedArgs {
    /// NAME/FILTER
    group: String,
    /// Try the messages again now
    #[arg(long, group = "action")]
    retry: bool,
    /// Delete the messages
    #[arg(long, group = "action")]
    delete: bool,
    /// Retry or delete only this message [default: all]
    #[arg(long, requires = "action")]
    id: Option<u64>,
    /// Do not ask on a terminal before deleting all
    #[arg(long)]
    yes: bool,
    /// List the payloads too, which is audited
    #[arg(long, conflicts_with = "action")]
    payloads: bool,
    /// List at most this many
    #[arg(long, value_name = "N", default_value = "100", conflicts_with = "action")]
    limit: NonZeroUsize,
}

impl WorkArgs {
    pub(super) fn declaration(&self) -> Option<DeclareWork> {
        let settings = WorkSettings::new(Some(!self.unordered), self.ack_wait_secs, self.park_after_secs);
        if self.no_work {
            Some(DeclareWork::Switch(false))
        } else {
            self.work.then_some(DeclareWork::Settings(settings))
        }
    }
}

pub(super) async fn run(api: &Api, state: FailedState, args: &FailedArgs, as_json: bool) -> Result<Done, Failure> {
    let path = format!("{}/failed", group_path(&args.group)?);
    let state = state.as_str();
    let selection = format!("?state={state}{}", args.id.map(|id| format!("&id={id}")).unwrap_or_default());
    if args.retry {
        let body = api.post(&format!("{path}/retry{selection}"), &json!({})).await?;
        let Retried { retried } = read(&body)?;
        return Ok(Done::of(format!("retrying {}", messages(retried as u64)), &body, as_json));
    }
    if !args.delete {
        return list(api, &path, state, args, as_json).await;
    }
    if args.id.is_none() {
        eprintln!("warning: this deletes all {state} messages, also good ones that have failed in an outage");
        confirm(args.yes)?;
    }
    let body = api.delete(&format!("{path}{selection}")).await?;
    let Purged { purged } = read(&body)?;
    Ok(Done::of(format!("deleted {}", messages(purged as u64)), &body, as_json))
}

/// The terms that follow those of a declaration.
pub(super) fn terms(work: Option<WorkQueue>) -> String {
    let Some(WorkQueue { ordered, failing, parked, .. }) = work else { return String::new() };
    let counts = [(failing, "failing"), (parked, "parked")].into_iter().filter(|(count, _)| *count > 0);
    let kind = if ordered { ", work queue" } else { ", unordered work queue" };
    counts.fold(kind.into(), |text, (count, state)| format!("{text}, {count} {state}"))
}

async fn list(api: &Api, path: &str, state: &str, args: &FailedArgs, as_json: bool) -> Result<Done, Failure> {
    let pages = Pages::<FailedMessageList>::new(api, path)
        .filter("state", Some(state))
        .filter("payloads", args.payloads.then_some(true))
        .range(None, Some(args.limit));
    let content = if args.payloads { "PAYLOAD" } else { "BYTES" };
    let head = ["ID", "SENDER", "TOPIC", "FAILURES", "SINCE", "REASON", content];
    let empty = format!("no {state} messages");
    pages.print(Table { head, row: failed_row, empty: Some(&empty), more: raise_limit }, as_json).await
}

fn failed_row(failed: &FailedMessage) -> [String; 7] {
    let FailedMessage { id, sender, detail, failures, first_failed_at, message, .. } = failed;
    let content = message.payload.as_ref().map_or_else(|| cell(message.bytes), cell);
    [cell(id), optional(sender), cell(&message.topic), cell(failures), time(*first_failed_at), cell(detail), content]
}
