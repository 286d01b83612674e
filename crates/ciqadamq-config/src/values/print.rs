//! The effective configuration as TOML, secrets redacted.

use super::keys::KEYS;
use super::model::Config;
use super::problem::Place;
use super::read::Places;

/// Every key with its value, and unset keys as comments. Apart from its secrets, the result is a valid configuration
/// file.
pub fn effective(config: &Config) -> String {
    effective_with_sources(config, &Places::new())
}

/// Like [`effective`], with a comment above each value that has a source in `places`. The comment has a line of its own,
/// because scripts compare the lines of the values.
pub fn effective_with_sources(config: &Config, places: &Places) -> String {
    let mut text = String::new();
    let mut current = "";
    let defaults = Config::default();
    for key in KEYS {
        let (section, name) = key.path.rsplit_once('.').unwrap_or(("", key.path));
        if section != current {
            text.push_str(&format!("\n[{section}]\n"));
            current = section;
        }
        if let Some(places) = places.get(key.path) {
            let sources: Vec<_> = places.iter().map(source).collect();
            text.push_str(&format!("# from {}\n", sources.join(" and ")));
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

fn source(place: &Place) -> String {
    match place {
        // A comment cannot hold a control character.
        Place::File { path, line, .. } => format!("{}:{line}", path.display()).replace(char::is_control, "?"),
        Place::Env(name) => format!("the variable {name}"),
        Place::CommandLine | Place::Preset(_) | Place::Size | Place::Default => format!("the {place}"),
    }
}
