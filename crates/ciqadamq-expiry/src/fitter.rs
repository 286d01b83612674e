//! Corrects rmqtt's intervals for Retained Messages, session expiry and Keep Alive.
//!
//! rmqtt gets these intervals from a *fitter*. Its default fitter differs from the standard in three ways:
//!
//! * It gives the listener's default interval to every stored message without one. That suits queued messages, but a
//!   Retained Message expires only if its publisher set an interval (MQTT 5.0 §3.3.1.3).
//! * It lets a DISCONNECT raise a Session Expiry Interval of 0, which is forbidden (MQTT 5.0 §3.14.2.2.2). A fitter
//!   cannot respond with 0x82, so ours ignores the new interval.
//! * It adds three seconds to a short Keep Alive. A client may be silent for only one and a half times its Keep Alive
//!   (MQTT-3.1.2-22).

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use rmqtt::Result;
use rmqtt::fitter::{Fitter, FitterManager};
use rmqtt::types::{ConnectInfo, Disconnect, FitterType, Id, ListenerConfig};

/// Stands for "never expires", because the stores require a finite interval.
const FOR_EVER: Duration = Duration::from_secs(100 * 366 * 24 * 3600);

/// The second field is the longest time that a storage plugin keeps a message that is not retained.
pub(crate) struct AsTheStandardSays(pub(crate) Box<dyn FitterManager>, pub(crate) Duration);

impl FitterManager for AsTheStandardSays {
    fn create(&self, conn_info: Arc<ConnectInfo>, id: Id, cfg: ListenerConfig) -> FitterType {
        Arc::new(Fitted(self.0.create(conn_info, id, cfg), self.1))
    }
}

struct Fitted(FitterType, Duration);

impl Fitter for Fitted {
    fn message_expiry_interval(&self, publish: &rmqtt::codec::types::Publish) -> Duration {
        let interval = publish.properties.as_ref().and_then(|p| p.message_expiry_interval);
        // The cap is for queued messages. Only the publisher limits the life of a Retained Message.
        if publish.retain {
            interval.map_or(FOR_EVER, |interval| Duration::from_secs(interval.get().into()))
        } else {
            self.0.message_expiry_interval(publish).min(self.1)
        }
    }

    fn keep_alive(&self, keep_alive: &mut u16) -> Result<u16> {
        let engines = self.0.keep_alive(keep_alive)?;
        // Rounded up to whole seconds, so a Keep Alive of 1 s allows 2 s.
        Ok(engines.min(keep_alive.saturating_add(keep_alive.div_ceil(2))))
    }
    fn max_mqueue_len(&self) -> usize {
        self.0.max_mqueue_len()
    }
    fn mqueue_rate_limit(&self) -> (NonZeroU32, Duration) {
        self.0.mqueue_rate_limit()
    }
    fn max_inflight(&self) -> NonZeroU16 {
        self.0.max_inflight()
    }
    fn session_expiry_interval(&self, d: Option<&Disconnect>) -> Duration {
        let from_connect = self.0.session_expiry_interval(None);
        if from_connect.is_zero() { from_connect } else { self.0.session_expiry_interval(d) }
    }
    fn max_client_topic_aliases(&self) -> u16 {
        self.0.max_client_topic_aliases()
    }
    fn max_server_topic_aliases(&self) -> u16 {
        self.0.max_server_topic_aliases()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rmqtt::codec::v5;
    use rmqtt::fitter::DefaultFitterManager;
    use rmqtt::net::Builder;
    use rmqtt::types::ClientId;

    fn fitter(session_expiry_secs: u32, max_session_expiry: Duration) -> FitterType {
        let id = Id::from(1, ClientId::from("phone"));
        let connect = v5::Connect { session_expiry_interval_secs: session_expiry_secs, ..Default::default() };
        let connect = Arc::new(ConnectInfo::V5(id.clone(), Box::new(connect)));
        let listener = Builder::new().max_session_expiry_interval(max_session_expiry);
        AsTheStandardSays(Box::new(DefaultFitterManager), Duration::MAX).create(connect, id, Arc::new(listener))
    }

    fn disconnect(secs: Option<u32>) -> Disconnect {
        Disconnect::V5(v5::Disconnect { session_expiry_interval_secs: secs, ..Default::default() })
    }

    #[test]
    fn a_disconnect_changes_the_session_expiry_unless_it_was_zero() {
        let max = Duration::from_secs(100);
        let ends = |at_connect, at_disconnect: Option<u32>| {
            let d = disconnect(at_disconnect);
            fitter(at_connect, max).session_expiry_interval(Some(&d)).as_secs()
        };
        assert_eq!([ends(0, Some(600)), ends(0, Some(u32::MAX)), ends(0, Some(0)), ends(0, None)], [0; 4]);
        assert_eq!([ends(30, None), ends(30, Some(60)), ends(30, Some(600)), ends(30, Some(0))], [30, 60, 100, 0]);
        assert_eq!(fitter(30, max).session_expiry_interval(None).as_secs(), 30);
    }

    #[test]
    fn a_client_may_be_silent_for_one_and_a_half_times_its_keep_alive() {
        let fitter = fitter(0, Duration::ZERO);
        for (secs, silent) in [(0, 0), (1, 2), (2, 3), (3, 5), (5, 8), (6, 9), (60, 90), (u16::MAX, u16::MAX)] {
            let mut told = secs;
            assert_eq!((fitter.keep_alive(&mut told).unwrap(), told), (silent, secs), "{secs} s");
        }
    }
}
