//! `ciqadamq presence`

use std::collections::BTreeMap;

use ciqadamq_api::{PresenceList, PresenceQuery};
use clap::Args;
use serde_json::{Map, json};

use super::api::{Api, read_or};
use super::table::align;
use super::text::{optional, time};
use super::{Done, Failure};

/// The most userids in one request.
const BATCH: usize = 1000;

#[derive(Debug, Args)]
pub(crate) struct PresenceArgs {
    /// User ids, not login names. An unknown one is offline
    #[arg(required = true, value_name = "USERID", value_delimiter = ',')]
    userids: Vec<String>,
}

pub async fn run(api: &Api, args: &PresenceArgs, as_json: bool) -> Result<Done, Failure> {
    let mut found = BTreeMap::new();
    // The entries as the node sent them, for `--json`.
    let mut sent = Map::new();
    for batch in args.userids.chunks(BATCH) {
        let json = api.post("/api/v1/presence", &PresenceQuery { userids: batch.to_vec() }).await?;
        found.append(&mut read_or::<PresenceList>(&json, "holds no presence")?.presence);
        sent.extend(json["presence"].as_object().cloned().unwrap_or_default());
    }
    if as_json {
        return Ok(format!("{:#}", json!({"presence": sent})).into());
    }
    let rows = args.userids.iter().map(|userid| {
        let user = found.get(userid);
        let online = optional(&user.map(|user| user.online));
        let devices = optional(&user.map(|user| user.devices));
        [userid.clone(), online, devices, time(user.and_then(|user| user.last_seen))]
    });
    let head = ["USERID", "ONLINE", "DEVICES", "LAST SEEN"].map(String::from);
    Ok(align([head].into_iter().chain(rows)).join("\n").into())
}
