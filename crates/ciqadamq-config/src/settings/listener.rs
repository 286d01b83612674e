//! The engine's listener settings.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use rmqtt::net::Builder;

use crate::values::Mqtt;

/// The settings of a listener, in the form that rmqtt and its plugins read.
pub fn listener(mqtt: &Mqtt, name: &str, addr: SocketAddr) -> Builder {
    Builder::new()
        .name(name)
        .laddr(addr)
        .backlog(1024)
        .nodelay(mqtt.tcp_nodelay)
        // A broker that was killed leaves connections in TIME_WAIT and must be able to come back at once.
        .reuseaddr(Some(true))
        .allow_anonymous(false)
        .handshake_timeout(Duration::from_secs(mqtt.connect_timeout_secs.into()))
        .max_packet_size(mqtt.max_packet_size)
        .max_clientid_len(mqtt.max_clientid_len)
        .max_inflight(NonZeroU16::new(mqtt.max_inflight).unwrap_or(NonZeroU16::MIN))
        .max_mqueue_len(match mqtt.msg_queue_cap {
            0 => mqtt.max_mqueue_len,
            cap => cap.min(mqtt.max_mqueue_len),
        })
        .session_expiry_interval(Duration::from_secs(mqtt.session_expiry_secs.into()))
        .max_session_expiry_interval(Duration::from_secs(mqtt.max_session_expiry_secs.into()))
        .message_expiry_interval(Duration::from_secs(mqtt.message_expiry_secs.into()))
        // Resending on a live connection is forbidden by MQTT 5.0 §4.4; on reconnect the engine resends anyway.
        .message_retry_interval(Duration::ZERO)
        // Lets `$exclusive/` and `$limit/` reach the ACL, which refuses only that filter. rmqtt would close a v3.1.1
        // connection instead.
        .limit_subscription(true)
}

#[cfg(test)]
mod tests {
    #[test]
    fn tcp_nodelay_follows_the_setting() {
        let set = |tcp_nodelay| {
            let mqtt = super::Mqtt { tcp_nodelay, ..Default::default() };
            super::listener(&mqtt, "tcp", ([127, 0, 0, 1], 0).into()).nodelay
        };
        assert!(set(true) && !set(false));
    }
}
