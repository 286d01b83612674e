//! `ciqadamq cluster`.

use ciqadamq_api::AddMember;

use super::api::{Api, read};
use super::status::{shown, this_state};
use super::{Done, Failure};
use crate::args::ClusterCommand;

pub(super) const MEMBERS: &str = "/api/v1/cluster/members";

pub(super) async fn run(api: &Api, command: &ClusterCommand, as_json: bool) -> Result<Done, Failure> {
    match command {
        ClusterCommand::Status => {
            let json = api.get("/api/v1/cluster").await?;
            let view = read(&json)?;
            let text = if as_json { json.to_string() } else { shown(&view) };
            Ok(Done { text, yes: this_state(&view).is_some_and(|this| this.ready && this.users.read_only.is_none()) })
        }
        ClusterCommand::Add { id, url } => {
            let answer = api.post(MEMBERS, &AddMember { id: (*id).into(), url: url.clone() }).await?;
            Ok(if as_json { answer.to_string() } else { format!("node {id} is a voting member") }.into())
        }
        ClusterCommand::Remove { id } => {
            let answer = api.delete(&format!("{MEMBERS}/{id}")).await?;
            Ok(if as_json { answer.to_string() } else { format!("node {id} is no longer a member") }.into())
        }
    }
}
