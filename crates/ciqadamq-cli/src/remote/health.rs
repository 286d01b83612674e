//! `ciqadamq health`: a health check for supervisors without an HTTP client, such as a container's.

use std::time::Duration;

use ciqadamq_api::Readiness;
use ciqadamq_config::{Config, Problems};

use super::api::{bound_url, read};
use super::{Api, Done, Failure, local_url};
use crate::args::Global;

/// The time limit for the whole response. It is short, because a supervisor repeats the check soon.
const TIMEOUT: Duration = Duration::from_secs(4);
const URL_BYTES_MAX: u64 = 256;

/// The addresses at which the node may run, the likeliest first.
///
/// A node keeps its address when its configuration file is changed or broken, so it records it in its data directory.
pub fn candidates(global: &Global, url: Option<&str>) -> Result<Vec<Api>, Failure> {
    if let Some(url) = url {
        return Ok(vec![Api::open_without_token(url)?]);
    }
    let mut urls = match ciqadamq_config::load_values(&global.overrides()) {
        Ok(loaded) => {
            let configured = bound_url(&loaded.config, "api.addr", loaded.config.api.addr)?;
            std::iter::once(configured).chain(recorded_url(&loaded.config)).collect()
        }
        Err(problems) => {
            let config = ciqadamq_config::salvage(&global.overrides());
            let configured = || (!may_concern_api(&problems)).then(|| local_url(&config, config.api.addr));
            let Some(url) = recorded_url(&config).or_else(configured) else {
                return Err(Failure::Usage(format!("{problems}\nCorrect it, or give the node's address with --api")));
            };
            eprintln!("warning: the node cannot reload or restart, because {problems}");
            vec![url]
        }
    };
    urls.dedup();
    urls.iter().map(|url| Api::open_local_probe(url)).collect()
}

/// Asks the first node that responds.
pub async fn run(candidates: &[Api], ready: bool) -> Result<Done, Failure> {
    let mut first_failure = None;
    for api in candidates {
        match ask(api, ready).await {
            Err(failure @ Failure::Unreachable(_)) => first_failure = first_failure.or(Some(failure)),
            outcome => return outcome,
        }
    }
    Err(first_failure.unwrap_or_else(|| Failure::Usage("use --api URL".into())))
}

fn recorded_url(config: &Config) -> Option<String> {
    let bytes = ciqadamq_os::files::read(&config.db.api_url_file(), URL_BYTES_MAX).ok()?;
    // A node that could not finish the file has not written the line's end.
    Some(String::from_utf8(bytes).ok()?.strip_suffix('\n')?.to_owned())
}

/// Whether the salvaged `api.addr` may be the default in place of the node's address.
fn may_concern_api(problems: &Problems) -> bool {
    problems.0.iter().any(|problem| !problem.key.contains('.') || problem.key.starts_with("api."))
}

/// Calls `/health` or `/ready`. The output also lists the reasons that the node reports.
async fn ask(api: &Api, ready: bool) -> Result<Done, Failure> {
    let (path, yes) = if ready { ("/ready", "ready") } else { ("/health", "alive") };
    let answer = tokio::time::timeout(TIMEOUT, api.get(path)).await;
    let answer = answer.map_err(|_| {
        Failure::Unreachable(format!(
            "no response within {TIMEOUT:?}; the node is overloaded or paused, or --api is wrong"
        ))
    })??;
    let reasons = if ready { read::<Readiness>(&answer)?.reasons } else { Default::default() };
    let lines = reasons.iter().map(|(name, reason)| format!("{name}: {reason}"));
    Ok(std::iter::once(yes.to_owned()).chain(lines).collect::<Vec<_>>().join("\n").into())
}
