//! `ciqadamq backup` and `ciqadamq restore`.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::path::Path;
use std::process::ExitCode;

use ciqadamq_backup::archive::{ArchiveError, Decoder, Summary};
use ciqadamq_backup::protocol::{Call, PIECE_BYTES, Transfer};
use serde_json::json;

use super::output::{Output, bad_file};
use super::progress::ProgressBar;
use super::{Api, Done, Failure, run_with};
use crate::args::{ApiArgs, Global};

/// `ciqadamq backup`
pub fn backup(global: &Global, args: &ApiArgs, path: &Path) -> ExitCode {
    run_with(Api::open_internal(global, args), async |api| {
        let (mut output, mut decoder) = (Output::create(path)?, Decoder::default());
        let invalid = |error: ArchiveError| Failure::Refused(error.to_string());
        let transfer = api.call_backup(&Call::Backup).await?;
        loop {
            let piece: Vec<u8> = api.call_backup(&Call::Read(transfer)).await?;
            if piece.is_empty() {
                break;
            }
            decoder.check(&piece).map_err(invalid)?;
            output.write(&piece)?;
        }
        let (_, summary) = decoder.finish().map_err(invalid)?;
        output.commit()?;
        Ok(report("saved", summary, args.json))
    })
}

/// `ciqadamq restore`
pub fn restore(global: &Global, args: &ApiArgs, path: &Path, only_check: bool) -> ExitCode {
    let checked = verify(path).map_err(|error| bad_file(path, error));
    if only_check {
        return super::finish(checked.map(|(_, _, summary)| report("valid", summary, args.json)));
    }
    run_with(Api::open_internal(global, args), async |api| {
        let (file, checksum, summary) = checked?;
        let Some(transfer) = api.call_backup(&Call::Restore(checksum, summary)).await? else {
            return Ok(report("already restored", summary, args.json));
        };
        upload(&api, transfer, &file, path).await.inspect_err(|_| {
            eprintln!(
                "\nThe broker refuses clients until the restore is complete. Run the same command again to resume."
            );
        })?;
        Ok(report("restored", summary, args.json))
    })
}

/// Reads the whole file, and returns it rewound.
fn verify(path: &Path) -> anyhow::Result<(File, [u8; 32], Summary)> {
    let (mut file, mut decoder, mut piece) = (File::open(path)?, Decoder::default(), vec![0; PIECE_BYTES]);
    anyhow::ensure!(file.metadata()?.is_file(), "not a regular file");
    while let length @ 1.. = file.read(&mut piece)? {
        decoder.check(&piece[..length])?;
    }
    let (checksum, summary) = decoder.finish()?;
    file.rewind()?;
    Ok((file, checksum, summary))
}

async fn upload(api: &Api, transfer: Transfer, mut file: &File, path: &Path) -> Result<(), Failure> {
    let total = file.metadata().map_err(|error| bad_file(path, error))?.len() as usize;
    let (mut bar, mut piece) = (ProgressBar::default(), vec![0; PIECE_BYTES]);
    while let length @ 1.. = file.read(&mut piece).map_err(|error| bad_file(path, error))? {
        let is_complete: bool = api.call_backup(&Call::Write(transfer, piece[..length].into())).await?;
        bar.show(bar.done + length, total, "bytes");
        if is_complete {
            return Ok(());
        }
    }
    Err(bad_file(path, "the file changed during the restore"))
}

fn report(status: &str, summary: Summary, as_json: bool) -> Done {
    if summary.retained.is_none() {
        eprintln!(
            "warning: the backup has no retained messages, because the node does not keep them in its session store"
        );
    }
    if as_json {
        let mut report = json!(summary);
        report["status"] = status.into();
        return report.to_string().into();
    }
    let (Summary { users, sessions, queued, .. }, retained) = (summary, summary.retained.unwrap_or(0));
    format!("{status}: {users} users, {sessions} sessions, {queued} queued messages, {retained} retained messages")
        .into()
}
