//! `ciqadamq sessions prune`

use std::num::NonZeroUsize;

use ciqadamq_api::{SessionList, SessionView};
use clap::Args;
use serde_json::{Value, json};

use super::session_path;
use crate::remote::Failure;
use crate::remote::api::Api;
use crate::remote::groups::confirm;
use crate::remote::pages::Pages;
use crate::remote::text::{cell, counted, messages};

/// The sessions that are listed at once. A client that connects after its session was listed loses that session.
const BATCH: Option<NonZeroUsize> = NonZeroUsize::new(20);

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// The login name
    #[arg(long, value_name = "USERNAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: String,
    /// Only client ids that start with this text
    #[arg(long)]
    prefix: Option<String>,
    /// Do not ask on a terminal
    #[arg(long)]
    yes: bool,
}

#[derive(Default)]
struct Tally {
    sessions: u64,
    messages: u64,
}

pub(super) async fn run(api: &Api, args: &PruneArgs) -> Result<(String, Value), Failure> {
    let mut planned = Tally::default();
    let mut pages = offline(api, args);
    while let Some(page) = pages.next().await? {
        page.typed.iter().for_each(|session| planned.add(session));
    }
    let mut deleted = Tally::default();
    if planned.sessions > 0 {
        eprintln!("warning: this deletes {}", planned.text());
        confirm(args.yes)?;
        let outcome = delete_all(api, args, &mut deleted).await;
        outcome.inspect_err(|_| eprintln!("deleted {} so far; run the command again", deleted.text()))?;
    }
    let text = format!("deleted {} of {}", deleted.text(), cell(&args.user));
    Ok((text, json!({"username": args.user, "sessions": deleted.sessions, "messages": deleted.messages})))
}

async fn delete_all(api: &Api, args: &PruneArgs, deleted: &mut Tally) -> Result<(), Failure> {
    let mut after = None;
    loop {
        let mut batch = offline(api, args).range(after, BATCH);
        let Some(page) = batch.next().await? else { return Ok(()) };
        for session in &page.typed {
            // The API cannot name the client ids `.` and `..`, and they must not keep the others from being deleted.
            let Ok(path) = session_path(&session.clientid) else { continue };
            api.delete(&path).await?;
            deleted.add(session);
        }
        after = batch.after;
        if after.is_none() {
            return Ok(());
        }
    }
}

fn offline<'a>(api: &'a Api, args: &PruneArgs) -> Pages<'a, SessionList> {
    Pages::new(api, "/api/v1/sessions")
        .filter("username", Some(&args.user))
        .filter("prefix", args.prefix.as_ref())
        .filter("online", Some(false))
}

impl Tally {
    fn add(&mut self, session: &SessionView) {
        self.sessions += 1;
        self.messages += (session.queued + session.inflight) as u64;
    }

    fn text(&self) -> String {
        format!("{} and {}", counted(self.sessions, "offline session"), messages(self.messages))
    }
}
