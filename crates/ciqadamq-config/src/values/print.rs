//! The effective configuration as TOML, secrets redacted.

use super::keys::KEYS;
use super::model::Config;

/// Every key with its value, and unset keys as comments. Apart from its secrets, the result is a valid configuration
/// file.
pub fn effective(config: &Config) -> String {
    let mut text = String::new();
    let mut current = "";
    let defaults = Config::default();
    for key in KEYS {
        let (section, name) = key.path.rsplit_once('.').unwrap_or(("", key.path));
        if section != current {
            text.push_str(&format!("\n[{section}]\n"));
            current = section;
        }
        match (key.show)(config) {
            Some(value) => text.push_str(&format!("{name} = {}\n", value.trim())),
            // The key is switched off. Omitting it would restore its default.
            None if (key.show)(&defaults).is_some() => text.push_str(&format!("{name} = \"\"\n")),
            None => text.push_str(&format!("# {name} is not set\n")),
        }
    }
    text
}
