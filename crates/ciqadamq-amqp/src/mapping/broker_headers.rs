//! The headers that the broker adds. Consumers trust them, so most publishers cannot set them.

use crate::protocol::Published;

/// The header that has the whole topic if the routing key had to be truncated.
pub(super) const TOPIC: &str = "x-mqtt-topic";
/// The header that replaces headers that do not fit into a frame.
pub(super) const DROPPED: &str = "x-headers-dropped";
pub(super) const DELIVERY_COUNT: &str = "x-delivery-count";
pub(super) const DEATHS: &str = "x-death";
pub(super) const FIRST_DEATH: [&str; 3] = ["x-first-death-queue", "x-first-death-reason", "x-first-death-exchange"];
pub(super) const LAST_DEATH: [&str; 3] = ["x-last-death-queue", "x-last-death-reason", "x-last-death-exchange"];

/// Which of the broker's headers stay in a message that a client publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeptHeaders {
    None,
    /// The headers that count a message's deliveries and deaths. A worker republishes them in order to limit its
    /// retries.
    History,
    All,
}

pub(crate) fn has_broker_headers(published: &Published) -> bool {
    let mut headers = published.properties.headers().iter().flatten();
    headers.any(|(name, _)| is_broker_header(name.as_str()))
}

/// Removes the broker's headers except those in `kept`, and returns whether it has removed any.
pub(crate) fn remove_broker_headers(published: &mut Published, kept: KeptHeaders) -> bool {
    match kept {
        KeptHeaders::None => published.remove_headers(is_broker_header),
        KeptHeaders::History => published.remove_headers(|name| is_broker_header(name) && !is_history(name)),
        KeptHeaders::All => false,
    }
}

pub(super) fn is_broker_header(name: &str) -> bool {
    name == TOPIC || name == DROPPED || is_history(name)
}

fn is_history(name: &str) -> bool {
    name == DELIVERY_COUNT || name == DEATHS || FIRST_DEATH.contains(&name) || LAST_DEATH.contains(&name)
}
