//! `ciqadamq check-config`

use std::process::ExitCode;

use ciqadamq_config::{
    capacity, data_directory, effective, load_strictly, lowered_alarm, plugins, settings, thresholds,
};

use crate::args::Global;
use crate::print::{failed, said};

pub fn run(global: &Global, print: bool) -> ExitCode {
    let loaded = match load_strictly(&global.overrides()) {
        Ok(loaded) => loaded,
        Err(problems) => return failed(&problems),
    };
    let of_directory = match data_directory::check(&loaded.config) {
        Ok(warning) => warning,
        Err(problem) => return failed(&problem),
    };
    let mut text = format!("configuration OK: {}", loaded.source);
    for warning in loaded.warnings.iter().chain(&of_directory) {
        text += &format!("\nwarning: {warning}");
    }
    if let Some(capacity) = capacity::describe(&settings::session_log(&loaded.config), loaded.config.keeps_sessions()) {
        text += &format!("\n{capacity}\n{}", capacity::describe_additions(loaded.config.mqtt.idempotency_keys));
    }
    if let Some(thresholds) = thresholds::of_config(&loaded.config) {
        text += &format!("\n{thresholds}");
    }
    if let Some(alarm) = lowered_alarm(&loaded.config) {
        text += &format!("\n{alarm}");
    }
    if print {
        // Standard output must be valid TOML.
        eprintln!("{text}");
        text = format!("# The effective configuration. Secrets are redacted.\n\n{}\n", effective(&loaded.config));
        text += &format!("# plugins that start: {}\n", plugins::running(&loaded.config).join(", "));
        text += &format!("# plugins of this build: {}", plugins::all().join(", "));
    }
    said(&text)
}
