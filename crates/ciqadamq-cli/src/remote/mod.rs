//! Commands that talk to a running node over its REST API.

mod acl;
mod amqp_queues;
mod api;
mod backup;
mod cluster;
mod health;
mod import;
mod input;
mod output;
mod password;
mod presence;
mod problems;
mod progress;
mod publish;
mod queues;
mod sessions;
mod status;
mod store;
mod table;
mod trace;
mod user_files;
mod users;

use std::process::ExitCode;

use crate::args::{AclCommand, ApiArgs, ClusterCommand, Global, ImportCommand, UsersCommand};

pub use amqp_queues::QueuesCommand;
pub use api::{Api, local_url};
pub use backup::{backup, restore};
pub use presence::PresenceArgs;
pub use publish::PublishArgs;
pub use sessions::SessionsCommand;
pub use store::{DelayedCommand, StoreArgs};
pub use trace::TraceArgs;

/// Why a command failed. The variant decides the exit code.
#[derive(Debug)]
pub enum Failure {
    /// The node refused the request, or did not find its subject. The exit code is 1.
    Refused(String),
    /// The command line, a file or the local configuration is wrong. The exit code is 2.
    Usage(String),
    /// The node does not respond. The exit code is 3.
    Unreachable(String),
}

impl Failure {
    fn code(&self) -> u8 {
        match self {
            Self::Refused(_) => 1,
            Self::Usage(_) => 2,
            Self::Unreachable(_) => 3,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Refused(text) | Self::Usage(text) | Self::Unreachable(text)) = self;
        f.write_str(text)
    }
}

/// `ciqadamq users ...`
pub fn users(global: &Global, args: &ApiArgs, command: &UsersCommand) -> ExitCode {
    let api = match command {
        UsersCommand::Import(_) => Api::open_internal(global, args),
        UsersCommand::Export(export) if export.with_hashes => Api::open_internal(global, args),
        _ => Api::open(global, args),
    };
    run_with(api, async |api| users::run(&api, command, args.json).await)
}

/// `ciqadamq acl ...`
pub fn acl(global: &Global, args: &ApiArgs, command: &AclCommand) -> ExitCode {
    run(global, args, async |api| acl::run(&api, command, args.json).await)
}

/// `ciqadamq sessions ...`
pub fn sessions(global: &Global, args: &ApiArgs, command: &SessionsCommand) -> ExitCode {
    run(global, args, async |api| sessions::run(&api, command, args.json).await)
}

/// `ciqadamq status`
pub fn status(global: &Global, args: &ApiArgs) -> ExitCode {
    run(global, args, async |api| problems::run(&api, args.json).await)
}

/// `ciqadamq store status`
pub fn store(global: &Global, args: &ApiArgs, store: &StoreArgs) -> ExitCode {
    run(global, args, async |api| store::show(&api, store, args.json).await)
}

/// `ciqadamq delayed ...`
pub fn delayed(global: &Global, args: &ApiArgs, command: &DelayedCommand) -> ExitCode {
    run(global, args, async |api| store::delayed(&api, command, args.json).await)
}

/// `ciqadamq queues ...`
pub fn queues(global: &Global, args: &ApiArgs, command: &QueuesCommand) -> ExitCode {
    run(global, args, async |api| amqp_queues::run(&api, command, args.json).await)
}

/// `ciqadamq presence`
pub fn presence(global: &Global, args: &ApiArgs, users: &PresenceArgs) -> ExitCode {
    run(global, args, async |api| presence::run(&api, users, args.json).await)
}

/// `ciqadamq publish`
pub fn publish(global: &Global, args: &ApiArgs, message: &PublishArgs) -> ExitCode {
    run(global, args, async |api| publish::run(&api, message, args.json).await)
}

/// `ciqadamq trace`
pub fn trace(global: &Global, args: &ApiArgs, target: &TraceArgs) -> ExitCode {
    run(global, args, async |api| trace::run(&api, target, args.json).await)
}

/// `ciqadamq cluster ...`
pub fn cluster(global: &Global, args: &ApiArgs, command: &ClusterCommand) -> ExitCode {
    run(global, args, async |api| cluster::run(&api, command, args.json).await)
}

/// `ciqadamq import ...`
pub fn import(global: &Global, args: &ApiArgs, command: &ImportCommand) -> ExitCode {
    run(global, args, async |api| import::run(&api, command, args.json).await)
}

/// `ciqadamq health`
pub fn health(global: &Global, api: Option<&str>, ready: bool) -> ExitCode {
    run_with(health::candidates(global, api), async |candidates| health::run(&candidates, ready).await)
}

/// Runs a command and prints its result.
fn run(global: &Global, args: &ApiArgs, command: impl AsyncFnOnce(Api) -> Result<Done, Failure>) -> ExitCode {
    run_with(Api::open(global, args), command)
}

fn run_with<A>(api: Result<A, Failure>, command: impl AsyncFnOnce(A) -> Result<Done, Failure>) -> ExitCode {
    finish(api.and_then(|api| block_on(command(api))))
}

fn block_on(command: impl Future<Output = Result<Done, Failure>>) -> Result<Done, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Usage(format!("runtime cannot be started: {error}")))?;
    runtime.block_on(command)
}

fn finish(result: Result<Done, Failure>) -> ExitCode {
    match result {
        Ok(Done { text, yes }) => match crate::print::say(&text) {
            Ok(()) if yes => ExitCode::SUCCESS,
            _ => ExitCode::from(1),
        },
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::from(failure.code())
        }
    }
}

/// The result of a command: the text to print, and whether the exit code is 0.
pub struct Done {
    text: String,
    yes: bool,
}

impl From<String> for Done {
    fn from(text: String) -> Self {
        Self { text, yes: true }
    }
}
