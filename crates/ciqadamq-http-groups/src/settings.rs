//! A group's settings.

use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_broker::QueueLimits;
use ciqadamq_secrets::headers::ConfiguredHeaders;

use crate::health::LIST_MAX;

/// A reader holds two full lists for each request, so that no request waits for the commit of an acknowledgement. It holds
/// as many without batches, because a retry could otherwise wait outside for those that hang.
const MESSAGES_PER_REQUEST: u16 = 2 * LIST_MAX as u16;
/// A bridge's session holds 4,096. The rest is for the queue that an edit has replaced, whose messages must go first.
const MESSAGES_HELD_MAX: u16 = 3200;

/// One section `[http_groups.NAME]`, without its signing secret.
pub struct Settings {
    /// The section's name.
    pub name: String,
    /// The Topic Filters, of which each has a queue.
    pub filters: Vec<String>,
    /// The target of the requests.
    pub url: String,
    /// The extra headers of each request. A vault or a secrets directory takes precedence.
    pub headers: ConfiguredHeaders,
    /// The only authorities that HTTPS trusts, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// Whether a request carries a list, whose items the response acknowledges by their ids.
    pub has_batches: bool,
    /// The concurrent requests of each queue.
    pub requests_max: u16,
    /// A further limit for each queue of events with batches, apart from one that has only receipts.
    pub event_requests_max: u16,
    /// The longest time for one request.
    pub timeout: Duration,
    /// See [`ciqadamq_core::WorkSettings::is_ordered`].
    pub is_ordered: bool,
    /// See [`ciqadamq_core::WorkSettings::park_after_secs`].
    pub park_after_secs: u32,
    /// The limits of each queue.
    pub limits: QueueLimits,
}

impl Settings {
    /// The most messages that the reader of one filter holds, for this [`Self::requests_max`].
    pub fn messages_held_max(requests_max: u16) -> u16 {
        requests_max.saturating_mul(MESSAGES_PER_REQUEST).min(MESSAGES_HELD_MAX)
    }
}
