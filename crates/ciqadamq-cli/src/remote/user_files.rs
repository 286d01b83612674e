//! `ciqadamq users import` and `ciqadamq users export`.

mod export;
mod origin;

use std::path::Path;

use ciqadamq_backup::protocol::{Call, Mode, Outcome, ROWS_MAX};
use ciqadamq_backup::user_file::{self, Options, Row, UserFile};
use serde_json::json;

pub(super) use self::export::export;
use super::input::read_text;
use super::output::bad_file;
use super::progress::ProgressBar;
use super::{Api, Done, Failure};
use crate::args::UsersImportArgs;

const FILE_BYTES_MAX: u64 = 1 << 30;
/// The maximum number of passwords in a request. The node must hash them within the time limit of one request.
const PASSWORDS_PER_CALL: usize = 32;
/// Problems or updated users that are listed as text.
const LINES_MAX: usize = 20;

pub(super) async fn import(api: &Api, args: &UsersImportArgs, as_json: bool) -> Result<Done, Failure> {
    let bytes = read_text(&args.file, FILE_BYTES_MAX).map_err(|error| bad_file(&args.file, error))?;
    let file = user_file::parse(&bytes, &options(args)).map_err(|errors| invalid(&args.file, &errors))?;
    let UserFile { mut rows, origin, unused_columns, .. } = file;
    let mut problems = Vec::new();
    for batch in rows.chunks_mut(ROWS_MAX) {
        let outcomes = send(api, args, batch, Mode::Check).await?;
        for ((place, row), outcome) in batch.iter_mut().zip(outcomes) {
            match outcome {
                Outcome::Invalid(reason) => problems.push(format!("{place}: {reason}")),
                // The user exists, and the file has no userid of its own.
                Outcome::Unchanged if origin.is_some() => row.keep_userid(),
                _ => {}
            }
        }
    }
    if !problems.is_empty() {
        return Err(invalid(&args.file, &problems));
    }

    let mode = if args.dry_run { Mode::DryRun } else { Mode::Apply };
    let batch_len = if rows.iter().any(|(_, row)| row.has_password()) { PASSWORDS_PER_CALL } else { ROWS_MAX };
    let (mut bar, mut created, mut unchanged, mut changes) = (ProgressBar::default(), 0, 0, Vec::new());
    for batch in rows.chunks(batch_len) {
        let stopped = |_: &_| eprintln!("\nStopped after {} users. Run the same command again to resume.", bar.done);
        for ((place, row), outcome) in batch.iter().zip(send(api, args, batch, mode).await.inspect_err(stopped)?) {
            match outcome {
                Outcome::Created => created += 1,
                Outcome::Unchanged => unchanged += 1,
                Outcome::Updated(fields) => changes.push((&row.username, fields)),
                Outcome::Invalid(reason) => {
                    return Err(Failure::Refused(format!(
                        "{place}: the user was deleted during the import, and {reason}"
                    )));
                }
            }
        }
        bar.show(bar.done + batch.len(), rows.len(), "users");
    }
    let updated = changes.len();
    let origin = origin.map(|origin| origin::Report::new(origin, &rows, args.superusers));
    if as_json {
        let changes: Vec<_> = changes
            .iter()
            .map(|(name, fields)| json!({"username": name, "fields": fields.split(',').collect::<Vec<_>>()}))
            .collect();
        let mut report = json!({"dry_run": args.dry_run, "created": created, "updated": updated, "unchanged": unchanged, "changes": changes});
        report["unused_columns"] = json!(unused_columns);
        if let Some(origin) = origin {
            report["origin"] = origin.to_json();
        }
        return Ok(report.to_string().into());
    }
    let lines: Vec<_> = changes.iter().map(|(name, fields)| format!("{name}: {fields}")).collect();
    let prefix = if args.dry_run { "dry run: " } else { "" };
    let origin = origin.map(|origin| origin.to_text()).unwrap_or_default();
    let note = |name: &String| format!("\nnote: the column `{}` is not used", name.escape_debug());
    let notes: String = unused_columns.iter().map(note).collect();
    let counts = format!("{created} created, {updated} updated, {unchanged} unchanged");
    Ok(format!("{prefix}{counts}{}{notes}{origin}", list(&lines)).into())
}

fn options(args: &UsersImportArgs) -> Options {
    let mut options = Options::default();
    options.ignored_columns.clone_from(&args.ignore_column);
    options.scheme = args.hash;
    options.salt_position = args.salt_position;
    options.iterations = args.iterations;
    options.superusers = args.superusers;
    options
}

async fn send(api: &Api, args: &UsersImportArgs, batch: &[(String, Row)], mode: Mode) -> Result<Vec<Outcome>, Failure> {
    let rows = batch.iter().map(|(_, row)| row.clone()).collect();
    api.call_backup(&Call::Import { rows, mode, skip_existing: args.skip_existing }).await
}

fn invalid(path: &Path, problems: &[impl ToString]) -> Failure {
    let lines: Vec<_> = problems.iter().map(ToString::to_string).collect();
    bad_file(path, format!("nothing was imported{}", list(&lines)))
}

fn list(lines: &[String]) -> String {
    let more = (lines.len() > LINES_MAX).then(|| format!("and {} more", lines.len() - LINES_MAX));
    lines.iter().take(LINES_MAX).chain(&more).flat_map(|line| ["\n  ", line]).collect()
}
