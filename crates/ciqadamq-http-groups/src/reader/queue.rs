//! What a group's settings mean for the queue of one of its filters.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::EVENT_PREFIX;

use crate::health::Config;
use crate::settings::Settings;

pub(super) fn work(settings: &Settings, filter: &str) -> WorkSettings {
    // Push events keep their order, because each failed one would otherwise get a lane of its own.
    let mut work = WorkSettings {
        is_ordered: settings.is_ordered && !(settings.has_batches && has_only_receipts(filter)),
        park_after_secs: settings.park_after_secs,
        ..WorkSettings::default()
    };
    // Each request has its own timeout, and a message that waits for the backend must not fail.
    work.ack_wait_secs = u32::MAX;
    work.fixed_window = NonZeroU16::new(Settings::messages_held_max(settings.requests_max));
    work
}

pub(super) fn config(settings: &Settings, filter: &str) -> Config {
    // A private text causes about two receipts, so a low limit for those would limit the texts.
    let is_limited = settings.has_batches && filter.starts_with(EVENT_PREFIX) && !has_only_receipts(filter);
    Config {
        has_batches: settings.has_batches,
        requests_max: settings.requests_max,
        event_requests_max: is_limited.then_some(settings.event_requests_max),
        timeout: settings.timeout,
    }
}

fn has_only_receipts(filter: &str) -> bool {
    filter.strip_prefix(EVENT_PREFIX).is_some_and(|rest| rest.starts_with("delivered/"))
}
