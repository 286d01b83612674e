//! The command line of `ciqadamq`, and every command except `serve`.
//!
//! This crate is a part of the `ciqadamq` program. Its items are wiring and may change in any release; the commands,
//! flags and exit codes are the stable interface.

mod args;
mod check_config;
mod init;
mod journal;
mod listeners;
mod manual;
mod print;
mod production;
#[cfg(test)]
mod reference;
mod remote;
mod secrets_check;
mod store;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use args::{Cli, Command, SecretsCommand, StoreAction};
pub use args::{Global, LogFormat};
pub use init::{TestBrokerArgs, TestSite};
pub use journal::is_journal;
pub use listeners::Listeners;
pub use print::{failed, said};
pub use remote::local_url;
pub use secrets_check::NO_SECRET;

/// Parses the arguments of this process. `--version` and the man pages show `version`.
///
/// After `--help`, `--version` or a usage error, it prints the text and ends the process.
pub fn parse(version: &'static str) -> Request {
    let matches = definition(version).get_matches();
    let parsed = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut definition(version)));
    let Cli { global, command } = parsed.unwrap_or_else(|error| error.exit());
    match command {
        None | Some(Command::Serve) => Request::Serve(global),
        Some(Command::TestBroker(args)) => Request::TestBroker(global, Box::new(args)),
        Some(Command::Openapi) => Request::OpenApi,
        Some(command) => Request::Tool(Box::new(Tool { global, command, version })),
    }
}

/// What the command line asks for.
#[derive(Debug)]
pub enum Request {
    /// Run the broker, which is the launcher's job.
    Serve(Global),
    /// Prepare a [`TestSite`], and run its broker.
    TestBroker(Global, Box<TestBrokerArgs>),
    /// Print the OpenAPI document, which the REST plugin makes.
    OpenApi,
    /// Run any other command.
    Tool(Box<Tool>),
}

/// A command that does its work and ends.
#[derive(Debug)]
pub struct Tool {
    global: Global,
    command: Command,
    version: &'static str,
}

impl Tool {
    /// Runs the command and prints its result.
    pub fn run(self) -> ExitCode {
        let Self { global, command, version } = self;
        match command {
            Command::Serve | Command::TestBroker(_) | Command::Openapi => {
                unreachable!("`parse` gives it to the launcher")
            }
            Command::Init(args) => init::run(&args),
            Command::CheckConfig(args) => check_config::run(&global, &args),
            Command::Remote(command) => command.run(&global),
            Command::Store { command: StoreAction::Status { api, store } } => remote::store(&global, &api, &store),
            Command::Store { command: StoreAction::Offline(command) } => store::run(&global, command),
            Command::Health { ready, api } => remote::health(&global, api.as_deref(), ready),
            Command::Secrets { command: SecretsCommand::Check } => secrets_check::run(&global),
            Command::Man { dir } => manual::man(definition(version), &dir),
            Command::Completions { shell } => manual::completions(definition(version), shell),
        }
    }
}

fn definition(version: &'static str) -> clap::Command {
    Cli::command().version(version)
}
