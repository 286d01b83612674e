//! What a group's settings mean for the queue of one of its filters.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::EVENT_PREFIX;

use crate::health::Rules;
use crate::settings::Settings;

pub(super) fn work(settings: &Settings, filter: &str) -> WorkSettings {
    // Push events keep their order, because each failed one would otherwise get a lane of its own.
    let has_only_receipts = filter.strip_prefix(EVENT_PREFIX).is_some_and(|rest| rest.starts_with("delivered/"));
    let mut work = WorkSettings {
        is_ordered: settings.is_ordered && !(settings.has_batches && has_only_receipts),
        park_after_secs: settings.park_after_secs,
        ..WorkSettings::default()
    };
    // Each request has its own timeout, and a message that waits for the backend must not fail.
    work.ack_wait_secs = u32::MAX;
    work.fixed_window = NonZeroU16::new(Settings::messages_held_max(settings.requests_max));
    work
}

pub(super) fn rules(settings: &Settings, filter: &str) -> Rules {
    Rules {
        has_batches: settings.has_batches,
        has_events: filter.starts_with(EVENT_PREFIX),
        requests_max: settings.requests_max,
        timeout: settings.timeout,
    }
}
