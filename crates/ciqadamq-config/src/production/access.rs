//! Settings that admit strangers, widen a user's rights, or weaken the passwords.

use std::path::{self, Path, PathBuf};

use super::{Risk, matching};
use crate::settings::has_acl;
use crate::{Config, SecretsProvider};

pub(super) fn risks(config: &Config) -> Vec<Risk> {
    let auth = &config.auth;
    let is_enabled = |plugin| config.plugins.starts(plugin, false);
    let mut risks = matching(&[
        (auth.disabled, "auth.disabled", "anyone can connect as a superuser; remove the key and AUTH_DISABLED"),
        (
            !auth.disabled && !has_acl(config) && !is_enabled("rmqtt-acl"),
            "acl.enabled",
            "every user may read and write every topic; set it to true, and leave ciqadamq-topic-acl enabled",
        ),
        (
            auth.anonymous_user.is_some(),
            "auth.anonymous_user",
            "anyone can connect without a password; give each client a login, and remove the key",
        ),
        (
            auth.accept_unknown_names,
            "auth.accept_unknown_names",
            "the devices of a deleted user can still connect; remove the key",
        ),
        (
            hash_cost(config) < hash_cost(&Config::default()),
            "auth.argon2",
            "stolen hashes are cheaper to crack than with the defaults; remove m_cost and t_cost",
        ),
        (
            config.limits.unauthenticated == 0,
            "limits.unauthenticated",
            "connections without a login can use up the node's files; remove the key",
        ),
        (
            is_enabled("rmqtt-session-storage"),
            "rmqtt-session-storage",
            "stores passwords in plain text; remove it from plugins.enable, and use mqtt.persist_messages",
        ),
    ]);
    for (name, token) in &config.api.tokens {
        if token.is_provisioner() && token.userid_pattern.is_none() {
            let text = "is not set, so the token's holder can read the backend's topics; set a regex for your userids";
            risks.push(Risk::new(format!("api.tokens.{name}.userid_pattern"), text));
        }
    }
    risks.extend(pepper_beside_data(config));
    risks
}

fn hash_cost(config: &Config) -> u64 {
    u64::from(config.auth.argon2.m_cost) * u64::from(config.auth.argon2.t_cost)
}

fn pepper_beside_data(config: &Config) -> Option<Risk> {
    let (key, place) = match config.secrets.provider() {
        SecretsProvider::Files => ("secrets.dir", config.secrets.dir.as_ref()?),
        SecretsProvider::Environment if config.auth.pepper.is_none() => {
            ("auth.pepper_file", config.auth.pepper_file.as_ref()?)
        }
        _ => return None,
    };
    let text = "is in the data directory, so a copy of the data allows fast password guessing; keep the two apart";
    resolve(place)?.starts_with(resolve(&config.db.data_dir())?).then(|| Risk::new(key, text))
}

fn resolve(path: &Path) -> Option<PathBuf> {
    path.canonicalize().or_else(|_| path::absolute(path)).ok()
}
