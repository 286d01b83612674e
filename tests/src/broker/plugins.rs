//! Starts a broker with one of rmqtt's official plugins.

use std::fs;

use crate::{Broker, BrokerOptions, shipped_config};

impl Broker {
    /// Starts a broker with one more plugin. Empty `settings` select the plugin's built-in settings.
    #[track_caller]
    pub fn start_with_plugin(options: BrokerOptions, plugin: &str, settings: &str) -> Self {
        Self::start_with_files(options.set("plugins.dir", "plugins").args(&["--enable", plugin]), |dir| {
            fs::create_dir(dir.join("plugins")).unwrap();
            if !settings.is_empty() {
                fs::write(dir.join(format!("plugins/{plugin}.toml")), settings).unwrap();
            }
        })
    }

    /// Starts a broker with a plugin's sample file, after these replacements in its text.
    #[track_caller]
    pub fn start_with_plugin_sample(options: BrokerOptions, plugin: &str, changes: &[(&str, &str)]) -> Self {
        let mut text = shipped_config(&format!("plugins/{plugin}.toml"));
        for (old, new) in changes {
            assert!(text.contains(old), "the sample of {plugin} has no `{old}`");
            text = text.replace(old, new);
        }
        Self::start_with_plugin(options, plugin, &text)
    }
}
