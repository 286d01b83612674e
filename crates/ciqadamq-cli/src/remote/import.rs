//! `ciqadamq import rabbitmq`.

use ciqadamq_rabbitmq::import::{ImportError, Options, Plan};
use serde_json::{Value, json};

use super::api::Api;
use super::input::read_text;
use super::progress::ProgressBar;
use super::{Done, Failure};
use crate::args::ImportCommand;

/// Enough for about two million users.
const FILE_BYTES_MAX: u64 = 1 << 30;

pub(super) async fn run(api: &Api, command: &ImportCommand, as_json: bool) -> Result<Done, Failure> {
    let ImportCommand::Rabbitmq { file, dry_run, vhost, unrestricted, userid_pattern, mqtt_exchange } = command;
    ciqadamq_core::set_mqtt_exchange(mqtt_exchange);
    let options = Options {
        dry_run: *dry_run,
        vhost: vhost.clone(),
        unrestricted: unrestricted.iter().cloned().collect(),
        userid_pattern: userid_pattern.clone(),
    };
    let bad_file = |error: &dyn std::fmt::Display| Failure::Usage(format!("{}: {error}", file.display()));
    let plan = Plan::read(&read_text(file, FILE_BYTES_MAX).map_err(|error| bad_file(&error))?, options);
    let plan = plan.map_err(|error| bad_file(&error))?;

    let mut bar = ProgressBar::default();
    let post = async |body: &Value| api.post("/api/v1/import/rabbitmq", body).await;
    let report = plan.run(post, |done, total| bar.show(done, total, "users")).await.map_err(|error| {
        if bar.done > 0 {
            eprintln!("\nStopped after {} users. Run the same command again to resume.", bar.done);
        }
        match error {
            ImportError::Request(failure) => failure,
            ImportError::Response(_) => Failure::Refused(error.to_string()),
        }
    })?;
    Ok(if as_json { json!(report).to_string() } else { report.to_string() }.into())
}
