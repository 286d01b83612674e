//! Subscriptions as the store keeps them.

use ciqadamq_codec::decode_options;
use rmqtt::types::Subscribe;

/// A stored subscription. Its key is the filter, or `$share/GROUP/FILTER` if the session has that filter twice.
pub(crate) fn decode_subscription(key: &str, options: &[u8]) -> Option<Subscribe> {
    let filter = key.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).map_or(key, |(_, filter)| filter);
    Some(Subscribe { topic_filter: filter.into(), opts: decode_options(options)? })
}
