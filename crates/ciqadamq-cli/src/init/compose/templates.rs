//! The files of `deploy/site`, and the shipped alerts.

use super::directory::Entry;

/// The host name in the templates.
const PLACEHOLDER: &str = "chat.example.com";

pub(super) const BROKER_PATH: &str = "config/broker/ciqadamq.toml";

macro_rules! deployed {
    ($path:expr) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/", $path))
    };
}

macro_rules! template {
    ($path:literal) => {
        ($path, deployed!(concat!("site/", $path)))
    };
}

const OTHERS: [(&str, &str); 10] = [
    template!("compose.yaml"),
    template!("move.sh"),
    template!("restore.sh"),
    template!("config/alertmanager/alertmanager.yml"),
    template!("config/backup/daily.sh"),
    template!("config/caddy/Caddyfile"),
    template!("config/probe/blackbox.yml"),
    template!("config/prometheus/prometheus.yml"),
    template!("config/prometheus/site.yml"),
    ("config/prometheus/alerts.yml", deployed!("prometheus/alerts.yml")),
];

/// The broker's configuration.
pub(super) fn broker(host: &str) -> String {
    deployed!("site/config/broker/ciqadamq.toml").replace(PLACEHOLDER, host)
}

/// The files that no option changes.
pub(super) fn others(host: &str) -> Vec<Entry> {
    OTHERS.iter().map(|(path, text)| Entry::file(path, text.replace(PLACEHOLDER, host))).collect()
}
