//! The keys of the users' quotas, which a running node reloads.

use anyhow::ensure;

use crate::{Config, official};

/// The keys that [`reloaded`] takes from the new configuration.
pub const KEYS: [&str; 6] = [
    "limits.account_bytes",
    "limits.input_messages_per_user",
    "limits.input_bytes_per_user",
    "limits.delayed_per_user",
    "limits.old_backlog_secs",
    "limits.trusted_users",
];

/// The configuration that a node has started with, and the quotas of a new one.
///
/// # Errors
/// If the new trusted users are safe only with other changes, which need a restart.
pub(crate) fn reloaded(started: &Config, new: &Config) -> anyhow::Result<Config> {
    let mut running = started.clone();
    running.limits.account_bytes = new.limits.account_bytes;
    running.limits.input_messages_per_user = new.limits.input_messages_per_user;
    running.limits.input_bytes_per_user = new.limits.input_bytes_per_user;
    running.limits.delayed_per_user = new.limits.delayed_per_user;
    running.limits.old_backlog_secs = new.limits.old_backlog_secs;
    running.limits.trusted_users.clone_from(&new.limits.trusted_users);

    let trusted = &running.limits.trusted_users;
    let is_anonymous_trusted = running.auth.anonymous_user.as_ref().is_some_and(|name| trusted.contains(name));
    ensure!(
        !is_anonymous_trusted && official::trust_problem(&running).is_none(),
        "limits.trusted_users: any client could claim these names with the running settings; restart the node"
    );
    Ok(running)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{changed_keys, from_text, settings};

    #[test]
    fn only_the_listed_keys_change() {
        let text = "[limits]\naccount_bytes = 1\ninput_messages_per_user = 1\ninput_bytes_per_user = 1\n\
                    delayed_per_user = 1\nold_backlog_secs = 1\ntrusted_users = ['a']\nsessions_per_user = 1";
        let started = Config::default();
        let mut changed = changed_keys(&started, &reloaded(&started, &from_text(text).unwrap()).unwrap());
        let mut expected = KEYS;
        changed.sort_unstable();
        expected.sort_unstable();
        assert_eq!(changed, expected);
    }

    #[test]
    fn the_running_anonymous_user_does_not_become_trusted() {
        let started = from_text("auth.anonymous_user = 'guest'").unwrap();
        assert!(reloaded(&started, &from_text("limits.trusted_users = ['guest']").unwrap()).is_err());
    }

    #[test]
    fn the_default_account_holds_the_subscriptions_that_the_operator_allows() {
        let account_bytes = |text| settings::cluster_settings(&from_text(text).unwrap()).account_bytes;
        assert_eq!(account_bytes(""), 32 << 20);
        let fleet = account_bytes("[limits]\nsessions_per_user = 10000\nsubscriptions_per_session = 20");
        assert_eq!(fleet, 10_000 * 20 * 854);
    }
}
