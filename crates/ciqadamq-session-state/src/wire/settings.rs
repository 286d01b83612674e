//! Converts between [`ClusterSettings`] and the part of it that each version has added.

use crate::{AccountPolicy, BackendPolicy, Change, ClusterSettings, DeliveryPolicy, Policy, State};

/// The parts of versions 3 to 6.
type SettingsParts = (Policy, DeliveryPolicy, AccountPolicy, BackendPolicy);

#[derive(Clone, Copy)]
pub(crate) enum SettingsPart<'a> {
    Version3(&'a Policy),
    Version4(DeliveryPolicy),
    Version5(AccountPolicy),
    Version6(BackendPolicy),
    Version8(u32),
}

impl ClusterSettings {
    pub(crate) fn parts(&self) -> SettingsParts {
        self.into()
    }

    /// Replaces the settings of one part, and keeps the others.
    pub(crate) fn set(&mut self, part: SettingsPart<'_>) {
        let mut parts = self.parts();
        let mut idempotency_keys = self.idempotency_keys;
        match part {
            SettingsPart::Version3(new) => parts.0.clone_from(new),
            SettingsPart::Version4(new) => parts.1 = new,
            SettingsPart::Version5(new) => parts.2 = new,
            SettingsPart::Version6(new) => parts.3 = new,
            SettingsPart::Version8(new) => idempotency_keys = new,
        }
        *self = Self { idempotency_keys, ..parts.into() };
    }
}

impl Default for ClusterSettings {
    fn default() -> Self {
        SettingsParts::default().into()
    }
}

impl From<SettingsParts> for ClusterSettings {
    fn from((policy, delivery, accounts, backend): SettingsParts) -> Self {
        Self {
            overflow: policy.overflow,
            stream_subscribers: policy.stream_subscribers,
            work_per_entry: policy.work_per_entry,
            presence_grace_secs: policy.presence_grace_secs,
            message_expiry_secs: policy.message_expiry_secs,
            fanout_prefixes: policy.fanout_prefixes,
            affinity: delivery.affinity,
            delayed_per_user: delivery.delayed_per_user,
            push_wait_secs: delivery.push_wait_secs,
            push_per_device: delivery.push_per_device,
            event_bytes: delivery.event_bytes,
            account_bytes: accounts.account_bytes,
            input_messages: accounts.input_messages,
            input_bytes: accounts.input_bytes,
            quorum_delivery_limit: accounts.quorum_delivery_limit,
            abandoned_after_secs: backend.abandoned_after_secs,
            idempotency_keys: 0,
        }
    }
}

impl From<&ClusterSettings> for SettingsParts {
    fn from(all: &ClusterSettings) -> Self {
        let policy = Policy {
            overflow: all.overflow,
            stream_subscribers: all.stream_subscribers,
            work_per_entry: all.work_per_entry,
            presence_grace_secs: all.presence_grace_secs,
            message_expiry_secs: all.message_expiry_secs,
            fanout_prefixes: all.fanout_prefixes.clone(),
        };
        let delivery = DeliveryPolicy {
            affinity: all.affinity,
            delayed_per_user: all.delayed_per_user,
            push_wait_secs: all.push_wait_secs,
            push_per_device: all.push_per_device,
            event_bytes: all.event_bytes,
        };
        let accounts = AccountPolicy {
            account_bytes: all.account_bytes,
            input_messages: all.input_messages,
            input_bytes: all.input_bytes,
            quorum_delivery_limit: all.quorum_delivery_limit,
        };
        let backend = BackendPolicy { abandoned_after_secs: all.abandoned_after_secs };
        (policy, delivery, accounts, backend)
    }
}

impl State {
    /// The changes that put as much of these settings in force as an entry of this version can carry.
    pub fn changes_to(&self, wanted: &ClusterSettings, version: u16) -> Vec<Change> {
        if self.settings() == wanted {
            return Vec::new();
        }
        let pairs = changes(wanted).into_iter().zip(changes(self.settings()));
        pairs.filter(|(new, old)| new != old && new.class().version <= version).map(|(new, _)| new).collect()
    }
}

fn changes(settings: &ClusterSettings) -> [Change; 5] {
    let (policy, delivery, accounts, backend) = settings.into();
    [
        Change::Configure(Box::new(policy)),
        Change::ConfigureDelivery(delivery),
        Change::ConfigureAccounts(accounts),
        Change::ConfigureBackend(backend),
        Change::ConfigureKeys(settings.idempotency_keys),
    ]
}
