//! The configuration file.
#![no_main]

#[allow(dead_code, unused_imports, unexpected_cfgs)]
#[path = "../../crates/ciqadamq-config/src/values/mod.rs"]
mod values;

// What the configuration asks of the rest of the product, without the engine that the rest brings along: the sources that
// need none, under the names of the crates where they are.
#[allow(dead_code)]
#[path = "../../crates/ciqadamq-cluster/src/config.rs"]
mod cluster_config;
#[path = "../../crates/ciqadamq-config/src/settings/cluster.rs"]
mod cluster_settings;
#[allow(dead_code)]
#[path = "../../crates/ciqadamq-oidc/src/config.rs"]
mod oidc_config;
#[path = "../../crates/ciqadamq-cluster/src/raft_plugin/settings.rs"]
mod raft_settings;
extern crate self as ciqadamq_cluster;
extern crate self as ciqadamq_oidc;
pub use cluster_config::{ClusterConfig, RaftSettings};
pub use oidc_config::{Requirement, parse_url};

mod settings {
    pub(crate) use crate::cluster_settings::cluster;
}

use libfuzzer_sys::{Corpus, fuzz_target};

fuzz_target!(|data: &[u8]| -> Corpus {
    let Ok(text) = std::str::from_utf8(data) else { return Corpus::Reject };
    match values::from_text(text, &["rmqtt-retainer", "rmqtt-http-api"]) {
        Ok(config) => {
            let shown = values::effective(&config);
            assert!(!shown.contains("hunter2"), "a secret shows");
            // Secrets are redacted, so they do not come back.
            if shown.contains("(redacted)") {
                return Corpus::Keep;
            }
            // A preset brings back an entry that the text has removed from it.
            if config.preset.name.is_some() && text.contains("false") {
                return Corpus::Keep;
            }
            let again = values::from_text(&shown, &["rmqtt-retainer", "rmqtt-http-api"])
                .unwrap_or_else(|problems| panic!("{shown}\n{problems}"));
            assert_eq!(values::effective(&again), shown);
        }
        Err(problems) => {
            let told = problems.to_string();
            assert!(!told.is_empty() && told.lines().all(|line| line.len() < 4096), "{told}");
        }
    }
    Corpus::Keep
});
