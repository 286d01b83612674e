//! Commands that talk to a running node over its REST API.

mod acl;
mod amqp_queues;
mod api;
mod backup;
mod cluster;
mod groups;
mod health;
mod import;
mod input;
mod kubernetes;
mod lanes;
mod listing;
mod output;
mod pages;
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
mod text;
mod trace;
mod user_files;
mod userids;
mod users;
mod work;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;

use self::amqp_queues::QueuesCommand;
use self::api::Api;
pub use self::api::local_url;
use self::groups::GroupsCommand;
use self::kubernetes::KubernetesCommand;
use self::presence::PresenceArgs;
use self::publish::PublishArgs;
use self::sessions::SessionsCommand;
use self::store::DelayedCommand;
pub(crate) use self::store::StoreArgs;
use self::trace::TraceArgs;
use self::userids::UseridsCommand;
use crate::args::{AclCommand, ApiArgs, ClusterCommand, EXIT_CODES, Global, ImportCommand, UsersCommand};

#[derive(Debug, Subcommand)]
pub(crate) enum RemoteCommand {
    /// List the cluster's current problems with their remedies; exits with 1 if there are any
    #[command(after_help = EXIT_CODES)]
    Status {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manage users on a running node
    #[command(after_help = EXIT_CODES)]
    Users {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: UsersCommand,
    },
    /// Log out, ban or erase a person by user id, whatever the kind of login
    #[command(after_help = EXIT_CODES)]
    Userids {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: UseridsCommand,
    },
    /// Import the users and queues of another broker into a running node
    #[command(after_help = EXIT_CODES)]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// List, diagnose and kick the sessions of all nodes, and inspect their queues
    #[command(after_help = EXIT_CODES)]
    Sessions {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: SessionsCommand,
    },
    /// List, declare and delete the groups of shared subscriptions
    #[command(after_help = EXIT_CODES)]
    Groups {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: GroupsCommand,
    },
    /// List, purge and delete the queues of AMQP clients
    #[command(after_help = EXIT_CODES)]
    Queues {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: QueuesCommand,
    },
    /// List and cancel delayed messages
    #[command(after_help = EXIT_CODES)]
    Delayed {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: DelayedCommand,
    },
    /// Show which users are online
    #[command(after_help = EXIT_CODES)]
    Presence {
        #[command(flatten)]
        presence: PresenceArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Publish a message; the ACL does not apply
    #[command(after_help = EXIT_CODES)]
    Publish {
        #[command(flatten)]
        message: PublishArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Follow the packets and ACL decisions of a client or user, without passwords or payloads
    #[command(after_help = EXIT_CODES)]
    Trace {
        #[command(flatten)]
        trace: TraceArgs,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Query the ACL of a running node
    #[command(after_help = EXIT_CODES)]
    Acl {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: AclCommand,
    },
    /// Show the cluster status, or add and remove nodes
    #[command(after_help = EXIT_CODES)]
    Cluster {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Run a job of the Helm chart; needs --api and --token-file
    #[command(after_help = EXIT_CODES)]
    Kubernetes {
        #[command(flatten)]
        api: ApiArgs,
        #[command(subcommand)]
        command: KubernetesCommand,
    },
    /// Save the users, sessions and retained messages of a running broker; takes the replication token or the scope `backup`
    #[command(after_help = EXIT_CODES)]
    Backup {
        /// The file to write, with mode 0600, or - for standard output. It contains password hashes and messages
        file: PathBuf,
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Load a backup into a running, empty broker; takes the replication token or the scope `admin`. Run it again to resume
    #[command(after_help = EXIT_CODES)]
    Restore {
        /// A file that `ciqadamq backup` wrote, or - for standard input
        file: PathBuf,
        /// Only verify the file and print its contents; needs no node
        #[arg(long, visible_alias = "dry-run")]
        check: bool,
        /// First end the sessions of clients that have connected to the empty broker. A broker with users, messages or
        /// older sessions stays as it is
        #[arg(long, conflicts_with = "check")]
        end_sessions: bool,
        /// Wait this long for the node to start and for its cluster to form
        #[arg(long, value_name = "SECONDS", default_value_t = 0, conflicts_with = "check")]
        wait: u32,
        #[command(flatten)]
        api: ApiArgs,
    },
}

impl RemoteCommand {
    /// Runs the command and prints its result.
    pub fn run(&self, global: &Global) -> ExitCode {
        match self {
            Self::Status { api } => run(global, api, async |node| problems::run(&node, api.json).await),
            Self::Users { api, command } => users(global, api, command),
            Self::Userids { api, command } => {
                run(global, api, async |node| userids::run(&node, command, api.json).await)
            }
            Self::Import { api, command } => run(global, api, async |node| import::run(&node, command, api.json).await),
            Self::Sessions { api, command } => {
                run(global, api, async |node| sessions::run(&node, command, api.json).await)
            }
            Self::Groups { api, command } => run(global, api, async |node| groups::run(&node, command, api.json).await),
            Self::Queues { api, command } => {
                run(global, api, async |node| amqp_queues::run(&node, command, api.json).await)
            }
            Self::Delayed { api, command } => {
                run(global, api, async |node| store::delayed(&node, command, api.json).await)
            }
            Self::Presence { api, presence } => {
                run(global, api, async |node| presence::run(&node, presence, api.json).await)
            }
            Self::Publish { api, message } => {
                run(global, api, async |node| publish::run(&node, message, api.json).await)
            }
            Self::Trace { api, trace } => run(global, api, async |node| trace::run(&node, trace, api.json).await),
            Self::Acl { api, command } => run(global, api, async |node| acl::run(&node, command, api.json).await),
            Self::Cluster { api, command } => {
                run(global, api, async |node| cluster::run(&node, command, api.json).await)
            }
            Self::Kubernetes { api, command } => finish(block_on(kubernetes::run(global, api, command))),
            Self::Backup { file, api } => backup::backup(global, api, file),
            Self::Restore { file, check: true, api, .. } => backup::check(file, api.json),
            Self::Restore { file, check: false, end_sessions, wait, api } => {
                backup::restore(global, api, file, *end_sessions, Duration::from_secs((*wait).into()))
            }
        }
    }
}

/// Why a command failed. The variant decides the exit code.
#[derive(Debug)]
pub(crate) enum Failure {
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
fn users(global: &Global, args: &ApiArgs, command: &UsersCommand) -> ExitCode {
    let api = match command {
        UsersCommand::Import(_) => Api::open_internal(global, args),
        UsersCommand::Export(export) if export.with_hashes => Api::open_internal(global, args),
        _ => Api::open(global, args),
    };
    run_with(api, async |api| users::run(&api, command, args.json).await)
}

/// `ciqadamq store status`
pub fn store(global: &Global, args: &ApiArgs, store: &StoreArgs) -> ExitCode {
    run(global, args, async |api| store::show(&api, store, args.json).await)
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

impl Done {
    /// The text for people, or the indented JSON.
    fn of(text: String, json: &serde_json::Value, as_json: bool) -> Self {
        if as_json { format!("{json:#}") } else { text }.into()
    }
}

impl From<String> for Done {
    fn from(text: String) -> Self {
        Self { text, yes: true }
    }
}
