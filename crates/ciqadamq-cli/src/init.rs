//! `ciqadamq init`: writes the configuration and the secrets of a new site.
//!
//! The command builds and checks all files in memory before it creates the first one.

mod args;
mod certificate;
mod configuration;
mod files;
mod host;
mod secrets;
mod shell;
mod site;
mod steps;

use std::process::ExitCode;

use anyhow::anyhow;
use ciqadamq_config::production::{self, Risk};
use ciqadamq_config::{Config, from_text};

pub use self::args::InitArgs;
use self::site::Site;
use crate::print::{failed, said};
use crate::production::require_accepted;

pub fn run(args: &InitArgs) -> ExitCode {
    match create(args) {
        Ok(text) => said(&text),
        Err(error) => failed(&format!("{error:#}")),
    }
}

fn create(args: &InitArgs) -> anyhow::Result<String> {
    let site = Site::plan(args)?;
    let mut contents = secrets::generate(&site);
    for node in &site.nodes {
        contents.push((node.config.clone(), configuration::render(&site, node)?));
    }
    // The other nodes differ only in their ids, hosts and directories, which the plan has checked.
    let config = parse(&configuration::render(&site, &site.nodes[0])?)?;
    let accepted = check(&config, args)?;
    files::create(&site, &contents)?;

    let of_machine = production::machine_risks(&config);
    for warning in site.warnings.iter().cloned().chain(of_machine.iter().map(|risk| format!("on this machine, {risk}")))
    {
        eprintln!("warning: {warning}");
    }
    Ok(steps::describe(&site, &config, &accepted))
}

/// Reports a flag's invalid value by its key, because the file with that line is never written.
fn parse(text: &str) -> anyhow::Result<Config> {
    from_text(text).map_err(|problems| {
        let lines: String = problems.0.iter().map(|problem| format!("\n  {}: {}", problem.key, problem.text)).collect();
        anyhow!("the options give an invalid configuration:{lines}")
    })
}

/// Returns the accepted risks. A proxy that ends TLS needs the plain ports, so `--proxy` accepts those.
fn check(config: &Config, args: &InitArgs) -> anyhow::Result<Vec<Risk>> {
    let mut accepted = args.accept.clone();
    if !args.proxy.is_empty() {
        accepted.extend(production::plain_ports(config).into_iter().map(|risk| risk.key));
    }
    require_accepted(production::risks(config), &accepted)
}
