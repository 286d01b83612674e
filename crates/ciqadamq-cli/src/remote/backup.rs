//! `ciqadamq backup` and `ciqadamq restore`.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ciqadamq_backup::archive::{ArchiveError, Decoder, Summary};
use ciqadamq_backup::protocol::{Call, NOT_YET, PIECE_BYTES, RestoreOptions, Transfer};
use serde_json::json;

use super::input::{self, is_standard_stream};
use super::output::{Output, bad_file};
use super::progress::ProgressBar;
use super::{Api, Done, Failure, block_on, finish, run_with};
use crate::args::{ApiArgs, Global};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// `ciqadamq backup`
pub fn backup(global: &Global, args: &ApiArgs, path: &Path) -> ExitCode {
    let api = Api::open_internal(global, args);
    if !is_standard_stream(path) {
        return run_with(api, async |api| {
            let mut output = Output::create(path)?;
            let (transfer, summary) = download(&api, |piece| output.write(piece)).await?;
            output.commit()?;
            confirm(&api, transfer).await;
            Ok(report("saved", summary, args.json))
        });
    }
    match api.and_then(|api| block_on(backup_to_stdout(&api, args.json))) {
        Ok(done) => {
            // Standard output holds only the backup.
            eprintln!("{}", done.text);
            ExitCode::SUCCESS
        }
        failure => finish(failure),
    }
}

/// `ciqadamq restore --check`
pub fn check(path: &Path, as_json: bool) -> ExitCode {
    let checked = input::open(path).map_err(Into::into).and_then(|file| verify(&file, None));
    let checked = checked.map_err(|error| bad_file(path, format!("{error:#}")));
    finish(checked.map(|(_, summary)| report("valid", summary, as_json)))
}

/// `ciqadamq restore`
pub fn restore(global: &Global, args: &ApiArgs, path: &Path, end_sessions: bool, wait: Duration) -> ExitCode {
    let mut patience = Patience { end: Instant::now() + wait, has_waited: false };
    let api = loop {
        match Api::open_internal(global, args) {
            // A node without a configured token writes one when it starts.
            Err(failure) if patience.outlasts(&failure) => std::thread::sleep(RETRY_PAUSE),
            api => break api,
        }
    };
    run_with(api, async |api| {
        let verified = open_verified(global, path);
        let (file, checksum, summary) = verified.map_err(|error| bad_file(path, format!("{error:#}")))?;
        let options = RestoreOptions { end_sessions };
        let Some(transfer) = begin(&api, &(Call::Restore(checksum, summary), options), patience).await? else {
            return Ok(report("already restored", summary, args.json));
        };
        upload(&api, transfer, &file, path).await.inspect_err(|_| {
            eprintln!(
                "\nThe broker refuses clients until the restore is complete. Run the same command again to resume."
            );
        })?;
        eprintln!("warning: the bans, logouts and erasures that came after the backup are not in force; repeat them");
        Ok(report("restored", summary, args.json))
    })
}

/// The time that `restore --wait` has left.
struct Patience {
    end: Instant,
    has_waited: bool,
}

impl Patience {
    /// Whether there is time for another attempt. It prints the first reason to wait.
    fn outlasts(&mut self, failure: &Failure) -> bool {
        let has_time = Instant::now() < self.end;
        if has_time && !std::mem::replace(&mut self.has_waited, true) {
            eprintln!("waiting: {failure}");
        }
        has_time
    }
}

/// Begins the restore as soon as the node can. Repeating the call is harmless.
async fn begin(api: &Api, call: &(Call, RestoreOptions), mut patience: Patience) -> Result<Option<Transfer>, Failure> {
    loop {
        let failure = match api.call_backup(call).await {
            Ok(transfer) => return Ok(transfer),
            Err(failure) => failure,
        };
        let may_pass = match &failure {
            Failure::Unreachable(_) => true,
            Failure::Refused(reason) => reason.starts_with(NOT_YET),
            Failure::Usage(_) => false,
        };
        if !may_pass || !patience.outlasts(&failure) {
            return Err(failure);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn backup_to_stdout(api: &Api, as_json: bool) -> Result<Done, Failure> {
    let mut stdout = io::stdout().lock();
    if stdout.is_terminal() {
        return Err(Failure::Usage(
            "standard output is a terminal, which would damage the backup; redirect it, and use `docker compose exec -T` \
             or `kubectl exec` without -t"
                .into(),
        ));
    }
    let incomplete = |error| Failure::Usage(format!("standard output: {error}; the backup is incomplete"));
    let (transfer, summary) = download(api, |piece| stdout.write_all(piece).map_err(incomplete)).await?;
    stdout.flush().map_err(incomplete)?;
    confirm(api, transfer).await;
    Ok(report("saved", summary, as_json))
}

/// Tells the node that the backup is stored. The backup is good even if that fails, as it does with a node of 2.8.0.
async fn confirm(api: &Api, transfer: Transfer) {
    if let Err(failure) = api.call_backup::<()>(&Call::Saved(transfer)).await {
        eprintln!("warning: the backup is complete, but does not count for backup_max_age_secs: {failure}");
    }
}

/// Checks each piece before `write` gets it, so that the output of a damaged backup lacks its end and cannot be
/// restored.
async fn download(
    api: &Api,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(Transfer, Summary), Failure> {
    let mut decoder = Decoder::default();
    let invalid = |error: ArchiveError| Failure::Refused(error.to_string());
    let transfer = api.call_backup(&Call::Backup).await?;
    loop {
        let piece: Vec<u8> = api.call_backup(&Call::Read(transfer)).await?;
        if piece.is_empty() {
            return Ok((transfer, decoder.finish().map_err(invalid)?.1));
        }
        decoder.check(&piece).map_err(invalid)?;
        write(&piece)?;
    }
}

/// Verifies the whole backup, and returns it rewound. A pipe can be read only once, so it is copied into a file.
fn open_verified(global: &Global, path: &Path) -> anyhow::Result<(File, [u8; 32], Summary)> {
    let mut source = input::open(path)?;
    let can_rewind = source.metadata()?.is_file() && source.stream_position()? == 0;
    let copy = if can_rewind { None } else { Some(temporary_file(global)?) };
    let (checksum, summary) = verify(&source, copy.as_ref())?;
    let mut file = copy.unwrap_or(source);
    file.rewind()?;
    Ok((file, checksum, summary))
}

/// A private file without a name. In a container, only the data directory may be writable.
fn temporary_file(global: &Global) -> anyhow::Result<File> {
    let in_data_dir = |_| tempfile::tempfile_in(ciqadamq_config::salvage(&global.overrides()).db.data_dir());
    tempfile::tempfile()
        .or_else(in_data_dir)
        .context("cannot create a temporary file; set TMPDIR to a writable directory")
}

fn verify(mut source: &File, copy: Option<&File>) -> anyhow::Result<([u8; 32], Summary)> {
    let (mut decoder, mut piece) = (Decoder::default(), vec![0; PIECE_BYTES]);
    let mut is_empty = true;
    while let length @ 1.. = source.read(&mut piece)? {
        is_empty = false;
        decoder.check(&piece[..length])?;
        if let Some(mut copy) = copy {
            let written = copy.write_all(&piece[..length]);
            written.context("cannot write a temporary copy; set TMPDIR to a directory with room for the backup")?;
        }
    }
    ensure!(!is_empty, "the backup is empty; for standard input, `docker exec` and `kubectl exec` need -i");
    Ok(decoder.finish()?)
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
