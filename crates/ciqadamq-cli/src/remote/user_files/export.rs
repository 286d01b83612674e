//! `ciqadamq users export`: writes the users while the node sends them.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use ciqadamq_api::UserView;
use ciqadamq_backup::user_file::{csv_head, csv_rows};
use clap::ValueEnum as _;
use serde_json::{Value, json};

use crate::args::{UserFormat, UsersExportArgs};
use crate::remote::api::read_or;
use crate::remote::input::is_standard_stream;
use crate::remote::listing::{JsonList, print};
use crate::remote::output::{Output, bad_file};
use crate::remote::{Api, Done, Failure};

/// The pages of 1,000 users that may wait for the reader of the standard output. As CSV with hashes, they take about 60 MB.
const PAGES_WAITING_MAX: usize = 250;

pub(in crate::remote) async fn export(api: &Api, args: &UsersExportArgs, as_json: bool) -> Result<Done, Failure> {
    let file = args.file.as_deref().filter(|file| !is_standard_stream(file));
    if let Some(file) = file.filter(|file| is_workbook(file)) {
        return Err(bad_file(file, "cannot write a workbook; export a .csv file and open it in the spreadsheet"));
    }
    let by_extension = || UserFormat::from_str(file?.extension()?.to_str()?, true).ok();
    let format = args.format.or_else(by_extension).unwrap_or(if as_json { UserFormat::Json } else { UserFormat::Csv });
    let mut output = file.map(Output::create).transpose()?;
    let printer = Printer::start();
    let mut write = |text: String| match &mut output {
        Some(output) => output.write(text.as_bytes()).map(|()| true),
        None => Ok(printer.texts.send(text).is_ok()),
    };

    let path = if args.with_hashes { "/internal/users-full" } else { "/api/v1/users" };
    let mut pages = api.stream_list(path, "users").await?;
    let mut encoder = Encoder::new(format, args.with_hashes);
    while let Some(users) = pages.next().await? {
        if !write(encoder.users(&users)?)? {
            break;
        }
    }
    printer.finish()?;
    let count = encoder.count;
    let end = encoder.end();
    let Some(mut output) = output else { return Ok(end.into()) };
    let is_empty = count == 0 && end.is_empty();
    output.write(if is_empty { end } else { end + "\n" }.as_bytes())?;
    output.commit()?;
    let note = if args.with_hashes { "" } else { " without password hashes; --with-hashes includes them" };
    Ok(if as_json { json!({"exported": count}).to_string() } else { format!("exported {count} users{note}") }.into())
}

/// Prints in a thread of its own. The node ends its response if the command waits long for a reader, such as a program
/// that first asks for a passphrase.
struct Printer {
    texts: SyncSender<String>,
    thread: JoinHandle<Result<(), Failure>>,
}

impl Printer {
    fn start() -> Self {
        let (texts, waiting) = sync_channel::<String>(PAGES_WAITING_MAX);
        let thread = thread::spawn(move || {
            for text in waiting {
                if !print(text.as_bytes())? {
                    break;
                }
            }
            Ok(())
        });
        Self { texts, thread }
    }

    fn finish(self) -> Result<(), Failure> {
        drop(self.texts);
        self.thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Produces the file in parts, without its final line break.
struct Encoder {
    format: UserFormat,
    with_hashes: bool,
    list: JsonList,
    /// The users so far.
    count: usize,
}

impl Encoder {
    fn new(format: UserFormat, with_hashes: bool) -> Self {
        Self { format, with_hashes, list: JsonList::pretty("users"), count: 0 }
    }

    fn users(&mut self, users: &[Value]) -> Result<String, Failure> {
        for user in users {
            // A user with its hash has every field of this type too.
            read_or::<UserView>(user, "is not a list of users")?;
        }
        let is_first = self.count == 0;
        self.count += users.len();
        Ok(match self.format {
            UserFormat::Json => self.list.items(users),
            UserFormat::Jsonl => {
                let lines = Vec::from_iter(users.iter().map(Value::to_string)).join("\n");
                if is_first { lines } else { format!("\n{lines}") }
            }
            UserFormat::Csv => {
                let head = if is_first { csv_head(self.with_hashes) } else { String::new() };
                format!("{head}\n{}", csv_rows(users, self.with_hashes))
            }
        })
    }

    fn end(self) -> String {
        match self.format {
            UserFormat::Json => self.list.end(None),
            UserFormat::Csv if self.count == 0 => csv_head(self.with_hashes),
            UserFormat::Csv | UserFormat::Jsonl => String::new(),
        }
    }
}

fn is_workbook(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    ["xls", "xlsx", "ods"].into_iter().any(|name| extension.eq_ignore_ascii_case(name))
}
