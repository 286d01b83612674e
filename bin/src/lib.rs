//! The launcher: parses the command line, reads the configuration, registers the plugins, runs, drains.
//!
//! No MQTT logic lives here; it is in the plugin crates, and the rules behind them in `ciqadamq-core`.
//! This is a library so that a benchmark can start the same node. Its API is internal.

mod banner;
mod drain;
mod embedded;
mod engine;
mod limits;
mod listeners;
mod reload;
mod restart;
mod serve;
mod signals;
mod start;

use std::process::ExitCode;

use ciqadamq_cli::{Global, LogFormat, NO_SECRET, Request, TestSite, failed, is_journal, said};
use ciqadamq_config::LogFilter;
use ciqadamq_logging::Format;
use ciqadamq_secrets::StartError;

pub use crate::embedded::EmbeddedNode;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (engine rmqtt 0.24.0)");

/// Does what the command line asks for.
pub fn run() -> ExitCode {
    match ciqadamq_cli::parse(VERSION) {
        Request::Serve(global) => serve(&global, None),
        Request::TestBroker(global, args) => match TestSite::prepare(&global, &args) {
            Ok(site) => {
                forget_variables();
                serve(&Global { config: Some(site.config()), ..global }, Some(&site))
            }
            Err(error) => failed(&format!("{error:#}")),
        },
        Request::OpenApi => match ciqadamq_rest::openapi(env!("CARGO_PKG_VERSION")) {
            Ok(document) => said(&document),
            Err(error) => failed(&error),
        },
        Request::Tool(tool) => tool.run(),
    }
}

/// A test broker runs in the environment of an application, whose own variables have names such as `DB_URL`.
fn forget_variables() {
    for name in ciqadamq_config::variables().filter(|name| *name != "RUST_LOG") {
        // SAFETY: no other thread runs yet that could read the environment.
        unsafe { std::env::remove_var(name) };
    }
}

fn serve(global: &Global, test_site: Option<&TestSite>) -> ExitCode {
    let loaded = match ciqadamq_config::load(&global.overrides()) {
        Ok(loaded) => loaded,
        Err(problems) => return failed(&problems),
    };
    if let Err(error) = init_logging(&loaded.config.log, global.log_format) {
        return failed(&error);
    }
    limits::raise_open_files();
    // This turns off OpenSSL's exit handler, but only if it comes first. Otherwise librdkafka installs that handler, and
    // its threads crash when the handler frees their memory.
    openssl::init();
    banner::print(&loaded);
    if test_site.is_some() {
        tracing::warn!("this broker is for tests only: it has no TLS, and weak password hashes");
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&format!("runtime cannot be started: {error}")),
    };
    // A reload must read the same file, and must not fall back to the defaults if that is missing.
    let global = Global { config: loaded.source.path().map(Into::into), ..global.clone() };
    let result = runtime.block_on(serve::serve(&global, loaded.config, test_site));
    // All required work is finished. Dropping the runtime would wait forever for the threads of the official plugins'
    // stores.
    runtime.shutdown_background();
    let result = match result {
        Ok(serve::End::Asked) => Ok(()),
        Ok(serve::End::Restart(why)) => match restart::now(&why) {
            restart::Stays::AskedToEnd => Ok(()),
            restart::Stays::Failed(error) => Err(error),
        },
        Err(error) => Err(error),
    };
    restart::off();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "stopped");
            if error.is::<StartError>() { ExitCode::from(NO_SECRET) } else { ExitCode::FAILURE }
        }
    }
}

fn init_logging(filter: &LogFilter, format: LogFormat) -> anyhow::Result<()> {
    let format = match format {
        LogFormat::Human => Format::Human,
        LogFormat::Json => Format::Json,
    };
    ciqadamq_logging::init(&filter.0, format, is_journal(std::io::stdout()))
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // A burst wakes more subscribers than a worker's run queue holds. The rest wait in the global queue while
    // publishers run ahead. Visiting it more often halves the p99 latency at saturation; see docs/performance.md.
    builder.global_queue_interval(5).event_interval(16);
    builder.enable_all().build()
}
