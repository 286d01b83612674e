//! The command line.

mod files;

use std::net::SocketAddr;
use std::path::PathBuf;

use ciqadamq_config::Overrides;
use clap::{Args, Parser, Subcommand, ValueEnum};

pub(crate) use self::files::{UserFormat, UsersExportArgs, UsersImportArgs};
use crate::check_config::CheckConfigArgs;
use crate::init::{InitArgs, TEST_SECRETS, TestBrokerArgs};
use crate::remote::{RemoteCommand, StoreArgs};
use crate::store::StoreCommand;

pub(crate) const EXIT_CODES: &str = "Exit codes: 0 success; 1 refused, not found or invalid configuration; 2 usage error; 3 node unreachable; 4 a \
 required secret is unavailable";

/// An MQTT broker for backends that talk to every device of every user
#[derive(Debug, Parser)]
#[command(name = "ciqadamq", after_help = EXIT_CODES)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The options that every command takes.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Configuration file [default: $CIQADAMQ_CONFIG, else ./config.toml, else configs/ciqadamq.toml, else built in]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    pub config: Option<PathBuf>,
    /// Enable a plugin, overriding the configuration; may be repeated
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub enable: Vec<String>,
    /// Disable a plugin, overriding the configuration; may be repeated
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub disable: Vec<String>,
    /// Log format
    #[arg(long, global = true, value_name = "FORMAT", default_value = "human", help_heading = "Global options")]
    pub log_format: LogFormat,
}

impl Global {
    /// The part that belongs to the configuration.
    pub fn overrides(&self) -> Overrides {
        Overrides { file: self.config.clone(), enable: self.enable.clone(), disable: self.disable.clone() }
    }
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text, coloured on a terminal
    Human,
    /// One JSON object per line
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the broker (the default)
    Serve,
    /// Write the configuration and the secrets of a new site, and print the commands that start it
    Init(Box<InitArgs>),
    /// Run a broker for your application's tests, with the preset chat and without TLS
    #[command(after_help = TEST_SECRETS)]
    TestBroker(TestBrokerArgs),
    /// Validate the configuration and exit
    CheckConfig(CheckConfigArgs),
    #[command(flatten)]
    Remote(RemoteCommand),
    /// Show the session store, or check and repair that of a stopped node as the node's user, with its configuration
    #[command(after_help = EXIT_CODES)]
    Store {
        #[command(subcommand)]
        command: StoreAction,
    },
    /// Check whether a node is running; needs no token
    #[command(after_help = EXIT_CODES)]
    Health {
        /// Check whether the node accepts clients; if not, print the reason and exit with 1
        #[arg(long)]
        ready: bool,
        /// The node's REST API [default: api.addr of the local configuration]
        #[arg(long, value_name = "URL")]
        api: Option<String>,
    },
    /// Inspect the node's secrets
    #[command(after_help = EXIT_CODES)]
    Secrets {
        #[command(subcommand)]
        command: SecretsCommand,
    },
    /// Print the OpenAPI document of the REST API; needs no running node
    Openapi,
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory
    Man {
        /// The directory, which is created if necessary
        dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreAction {
    /// Show how full the store of a running broker is, with its largest and oldest queues
    Status {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        store: StoreArgs,
    },
    #[command(flatten)]
    Offline(StoreCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Import users, passwords, permissions, exchanges and queues from a RabbitMQ definitions file. Run it again to resume or update
    Rabbitmq {
        /// The file that `rabbitmqctl export_definitions` or GET /api/definitions wrote, or - for standard input
        file: PathBuf,
        /// Print the report and change nothing
        #[arg(long)]
        dry_run: bool,
        /// The virtual host whose permissions and queues are imported
        #[arg(long, default_value = "/")]
        vhost: String,
        /// Allow this user every topic if it has no topic permissions, as RabbitMQ does; may be repeated
        #[arg(long, value_name = "USER")]
        unrestricted: Vec<String>,
        /// A regex with one capture group that finds the userid in a topic read regex [default: the node's rabbitmq.userid_pattern]
        #[arg(long, value_name = "REGEX", value_parser = userid_pattern)]
        userid_pattern: Option<String>,
        /// RabbitMQ's mqtt.exchange; it must equal the node's rabbitmq.mqtt_exchange
        #[arg(long, value_name = "NAME", default_value = ciqadamq_core::MQTT_EXCHANGE)]
        mqtt_exchange: String,
    },
}

fn userid_pattern(regex: &str) -> anyhow::Result<String> {
    ciqadamq_core::Pattern::with_one_group(regex).map(|_| regex.into()).map_err(anyhow::Error::msg)
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecretsCommand {
    /// Show each secret's source and status, but not its value. Exits with 1 if a secret cannot be read,
    /// or with 4 if the broker would not start
    Check,
}

/// How to reach the node.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApiArgs {
    /// The node's REST API [default: api.addr of the local configuration]
    #[arg(long, global = true, value_name = "URL", help_heading = "API options")]
    pub api: Option<String>,
    /// File with the token [default: the vault, else API_TOKEN or api.token, else `api-token` in the data directory]
    #[arg(long, global = true, value_name = "FILE", help_heading = "API options")]
    pub token_file: Option<PathBuf>,
    /// Print the API's JSON instead of text
    #[arg(long, global = true, help_heading = "API options")]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UsersCommand {
    /// Create a user
    Add {
        /// Login name
        username: String,
        /// The application's user id, which appears in topics
        #[arg(long)]
        userid: String,
        /// Create a backend login, which bypasses the ACL
        #[arg(long)]
        superuser: bool,
        /// Also allow subscriptions to the admin prefixes
        #[arg(long)]
        admin: bool,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// List users, sorted by name
    List {
        /// Only users with this user id
        #[arg(long)]
        userid: Option<String>,
    },
    /// Show one user
    Show {
        /// Login name
        username: String,
    },
    /// Change a user; revoking a right ends the user's sessions
    Set(SetArgs),
    /// Create and update users from a file; takes the replication token or the scope `admin`. An invalid file changes nothing
    Import(UsersImportArgs),
    /// Write all users as CSV, JSON or JSON Lines
    Export(UsersExportArgs),
    /// Delete a user and end all its sessions
    Delete {
        /// Login name
        username: String,
        /// Do not ask on a terminal before the change ends an undeclared group
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Login name
    pub username: String,
    /// New user id
    #[arg(long)]
    pub userid: Option<String>,
    /// Whether the user bypasses the ACL
    #[arg(long, value_name = "true|false")]
    pub superuser: Option<bool>,
    /// Whether the user may subscribe to the admin prefixes
    #[arg(long, value_name = "true|false")]
    pub admin: Option<bool>,
    /// Whether logins are refused; true also ends all sessions of the user
    #[arg(long, value_name = "true|false")]
    pub disabled: Option<bool>,
    /// Set a password; the current one ends no session. Prompts unless --password-file or --password-stdin is given
    #[arg(long)]
    pub password: bool,
    /// With a new password: close the connections, but keep persistent sessions and their queues
    #[arg(long)]
    pub keep_sessions: bool,
    /// Do not ask on a terminal before the change ends an undeclared group
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub source: PasswordArgs,
}

/// Where a password is read from. Never an argument: those are visible to every process and stay in the history.
#[derive(Debug, Clone, Args)]
pub(crate) struct PasswordArgs {
    /// Read the password from a file; a byte order mark and surrounding line breaks are ignored
    #[arg(long, value_name = "FILE", conflicts_with = "password_stdin")]
    pub password_file: Option<PathBuf>,
    /// Read the password from standard input; a byte order mark and surrounding line breaks are ignored
    #[arg(long)]
    pub password_stdin: bool,
}

impl PasswordArgs {
    /// Whether a source of the password was given.
    pub(crate) fn is_given(&self) -> bool {
        self.password_file.is_some() || self.password_stdin
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show each node's state, role and replication progress. Exits with 1 if the queried node is not
    /// ready or refuses user changes
    Status,
    /// Add a node to the cluster; it must be running, with an empty data directory
    Add {
        /// The node's cluster.node_id
        id: u16,
        /// The URL at which other nodes reach its REST API, such as http://node2:8090
        url: String,
    },
    /// Remove a node from the cluster; stop it first
    Remove {
        /// The node's cluster.node_id
        id: u16,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Show whether the ACL allows an action, and by which rule. Exits with 1 if it is denied
    Check {
        /// Login name
        username: String,
        /// The action
        action: Action,
        /// Topic Name to publish to, or Topic Filter to subscribe to
        topic: String,
        /// The client id, for rules that contain {clientid}
        #[arg(long)]
        clientid: Option<String>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Action {
    Publish,
    Subscribe,
}

impl From<Action> for ciqadamq_api::Action {
    fn from(action: Action) -> Self {
        match action {
            Action::Publish => Self::Publish,
            Action::Subscribe => Self::Subscribe,
        }
    }
}

/// Where a client on this machine reaches a listener: an unspecified address means the loopback one.
///
/// A listener on `[::]` serves IPv4 too, which a machine or a container without `::1` needs.
pub fn reachable(addr: SocketAddr) -> SocketAddr {
    let has_ipv6 = || std::net::UdpSocket::bind((std::net::Ipv6Addr::LOCALHOST, 0)).is_ok();
    match addr {
        SocketAddr::V6(v6) if v6.ip().is_unspecified() && has_ipv6() => {
            (std::net::Ipv6Addr::LOCALHOST, v6.port()).into()
        }
        addr if addr.ip().is_unspecified() => ([127, 0, 0, 1], addr.port()).into(),
        addr => addr,
    }
}
