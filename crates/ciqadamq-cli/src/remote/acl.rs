//! `ciqadamq acl check`.

use ciqadamq_api::{AccessQuestion, AccessVerdict};

use super::api::{Api, read_or};
use super::{Done, Failure};
use crate::args::AclCommand;

pub(super) async fn run(api: &Api, command: &AclCommand, as_json: bool) -> Result<Done, Failure> {
    let AclCommand::Check { username, action, topic, clientid } = command;
    let question = AccessQuestion {
        username: username.clone(),
        clientid: clientid.clone().unwrap_or_default(),
        action: (*action).into(),
        topic: topic.clone(),
    };
    let json = api.post("/api/v1/acl/check", &question).await?;
    let AccessVerdict { allowed, reason, .. } = read_or(&json, "is not an ACL decision")?;
    let verdict = if allowed { "allowed" } else { "refused" };
    let text = if as_json { json.to_string() } else { format!("{verdict}: {reason}") };
    Ok(Done { text, yes: allowed })
}
