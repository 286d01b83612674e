//! `ciqadamq check-config`

use std::process::ExitCode;

use ciqadamq_config::{
    capacity, data_directory, effective_with_sources, load_strictly, lowered_alarm, plugins, thresholds,
};
use clap::Args;

use crate::args::Global;
use crate::print::{failed, said};
use crate::production;

#[derive(Debug, Args)]
pub(crate) struct CheckConfigArgs {
    /// Print the effective configuration as TOML, with each value's source, secrets redacted and the plugins listed
    #[arg(long)]
    print: bool,
    /// Also fail for each setting that is unsafe in production. This reads the secrets, so run it as the node runs
    #[arg(long)]
    production: bool,
    /// Allow a setting that --production refuses, as the key production.accept does; may be repeated
    #[arg(long, value_name = "KEY", value_delimiter = ',', requires = "production")]
    accept: Vec<String>,
}

pub fn run(global: &Global, args: &CheckConfigArgs) -> ExitCode {
    let loaded = match load_strictly(&global.overrides()) {
        Ok(loaded) => loaded,
        Err(problems) => return failed(&problems),
    };
    let of_directory = match data_directory::check(&loaded.config) {
        Ok(warning) => warning,
        Err(problem) => return failed(&problem),
    };
    let purpose = if args.production { " for production" } else { "" };
    let mut text = format!("configuration OK{purpose}: {}", loaded.source);
    if args.production {
        match production::check(&loaded.config, &args.accept) {
            Ok(accepted) => text.extend(accepted.iter().map(|risk| format!("\naccepted: {risk}"))),
            Err(error) => return failed(&format!("{error:#}")),
        }
    }
    for warning in loaded.warnings.iter().chain(&of_directory) {
        text += &format!("\nwarning: {warning}");
    }
    if let Some(capacity) = capacity::describe(&loaded.config) {
        text += &format!("\n{capacity}");
    }
    if loaded.config.preset.name.is_some() {
        text += &format!("\n{}", capacity::describe_users(&loaded.config));
    }
    if let Some(thresholds) = thresholds::of_config(&loaded.config) {
        text += &format!("\n{thresholds}");
    }
    if let Some(alarm) = lowered_alarm(&loaded.config) {
        text += &format!("\n{alarm}");
    }
    if args.print {
        // Standard output must be valid TOML.
        eprintln!("{text}");
        text = "# The effective configuration. Secrets are redacted.\n".into();
        text += "# The comment above a value gives its source. A value without one is the default.\n\n";
        text += &format!("{}\n", effective_with_sources(&loaded.config, &loaded.places));
        text += &format!("# plugins that start: {}\n", plugins::running(&loaded.config).join(", "));
        text += &format!("# plugins of this build: {}", plugins::all().join(", "));
    }
    said(&text)
}
