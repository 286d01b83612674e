//! `ciqadamq init`: writes the configuration and the secrets of a new site.
//!
//! The command builds and checks all files in memory before it creates the first one.

mod args;
mod certificate;
#[cfg(unix)]
mod compose;
mod configuration;
mod files;
mod host;
mod secrets;
mod shared;
mod site;
mod size;
mod steps;
mod test_broker;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::anyhow;
use ciqadamq_config::production::{self, Risk};
use ciqadamq_config::{Config, from_text};
use toml_edit::DocumentMut;

pub(crate) use self::args::InitArgs;
use self::site::Site;
pub(crate) use self::test_broker::TEST_SECRETS;
pub use self::test_broker::{TestBrokerArgs, TestSite};
use crate::print::{failed, said};
use crate::production::require_accepted;

pub fn run(args: &InitArgs) -> ExitCode {
    match create(args) {
        Ok(text) => said(&text),
        Err(error) => failed(&format!("{error:#}")),
    }
}

fn create(args: &InitArgs) -> anyhow::Result<String> {
    if args.compose {
        #[cfg(unix)]
        return compose::create(args);
        #[cfg(not(unix))]
        anyhow::bail!("--compose needs the owners and links of Unix; run this command in the broker's image");
    }
    let site = Site::plan(args)?;
    let mut contents = secrets::generate(&site);
    let documents: Vec<_> =
        site.nodes.iter().map(|node| configuration::render(&site, node)).collect::<Result<_, _>>()?;
    contents.extend(configuration_files(&site, &documents));
    // The other nodes differ only in their ids, hosts and directories, which the plan has checked.
    let config = parse(&documents[0].to_string())?;
    let unrecorded = check(&config, args)?;
    files::create(&site, &contents)?;

    let of_machine = production::machine_risks(&config);
    for warning in site.warnings.iter().cloned().chain(of_machine.iter().map(|risk| format!("on this machine, {risk}")))
    {
        eprintln!("warning: {warning}");
    }
    Ok(steps::describe(&site, &config, &unrecorded))
}

/// Returns each file's path and text.
fn configuration_files(site: &Site<'_>, documents: &[DocumentMut]) -> Vec<(PathBuf, String)> {
    let paths = site.nodes.iter().map(|node| node.config.clone());
    let Some(shared_path) = site.shared_file() else {
        return paths.zip(documents.iter().map(ToString::to_string)).collect();
    };
    let (shared, own) = shared::split(documents, &shared_path);
    paths.zip(own).chain([(shared_path, shared)]).collect()
}

/// Reports a flag's invalid value by its key, because the file with that line is never written.
fn parse(text: &str) -> anyhow::Result<Config> {
    from_text(text).map_err(|problems| {
        let lines: String = problems.0.iter().map(|problem| format!("\n  {}: {}", problem.key, problem.text)).collect();
        anyhow!("the options give an invalid configuration:{lines}")
    })
}

/// Returns the accepted risks that the configuration does not record. Those are the plain ports behind `--proxy`, on a
/// site without a preset.
fn check(config: &Config, args: &InitArgs) -> anyhow::Result<Vec<Risk>> {
    let mut accepted = args.accept.clone();
    if !args.proxy.is_empty() {
        accepted.extend(production::plain_ports(config).into_iter().map(|risk| risk.key));
    }
    let mut risks = require_accepted(production::risks(config), &accepted)?;
    risks.retain(|risk| !config.production.accept.contains(&risk.key));
    Ok(risks)
}
