//! `ciqadamq sessions prune`

use std::num::NonZeroUsize;

use ciqadamq_api::{SessionList, SessionView};
use clap::Args;
use serde_json::{Value, json};

use super::session_path;
use crate::remote::Failure;
use crate::remote::api::Api;
use crate::remote::groups::confirm;
use crate::remote::pages::Listing;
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
    list_offline(api, args, None, None).await?.items.iter().for_each(|session| planned.add(session));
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
        let batch = list_offline(api, args, after, BATCH).await?;
        for session in &batch.items {
            // The API cannot name the client ids `.` and `..`, and they must not keep the others from being deleted.
            let Ok(path) = session_path(&session.clientid) else { continue };
            api.delete(&path).await?;
            deleted.add(session);
        }
        after = batch.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn list_offline(
    api: &Api,
    args: &PruneArgs,
    after: Option<String>,
    limit: Option<NonZeroUsize>,
) -> Result<Listing<SessionList>, Failure> {
    let username = Some(args.user.clone());
    let online = Some(false.to_string());
    let filters = [("username", &username), ("prefix", &args.prefix), ("online", &online)];
    Listing::read(api, "/api/v1/sessions", &filters, after, limit).await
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
