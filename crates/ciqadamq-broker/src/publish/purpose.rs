//! Reads what the backend says that a message is for. The log applies its events, and the routing `is_online_only`.

use ciqadamq_core::{PURPOSE_PROPERTIES, Purpose, PurposeFault, USER_PROPERTIES_MAX};
use ciqadamq_session_state::Feature;
use rmqtt::types::{Publish, QoS};

use super::Publisher;
use crate::base::directives::DECODED_PROPERTIES_MAX;

impl Publisher {
    /// Reads the purpose in the backend's properties.
    ///
    /// Before the cluster version has purposes, the properties are not even validated. A node of an older release may
    /// have delivered a user's to the backend, which would be refused for forwarding them.
    pub(crate) fn read_purpose(&self, pairs: &[(impl AsRef<str>, impl AsRef<str>)]) -> Result<Purpose, PurposeFault> {
        if pairs.is_empty() || !self.replica.has(Feature::Purposes) {
            return Ok(Purpose::default());
        }
        Purpose::parse(pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref())))
    }

    /// Removes the properties of a purpose from a message, and returns the purpose of a trusted sender.
    #[inline]
    pub(crate) fn take_purpose(&self, publish: &mut Publish, is_trusted: bool) -> Result<Purpose, PurposeFault> {
        // A message with too many properties keeps them all, so that it is still refused.
        let count_max = if is_trusted { DECODED_PROPERTIES_MAX } else { USER_PROPERTIES_MAX };
        let pairs = publish.properties.as_mut().map(|properties| &mut properties.user_properties);
        let Some(pairs) = pairs.filter(|pairs| pairs.len() <= count_max) else { return Ok(Purpose::default()) };
        let taken: Vec<_> = pairs.extract_if(.., |(name, _)| PURPOSE_PROPERTIES.contains(&&**name)).collect();
        if is_trusted { self.read_purpose(&taken) } else { Ok(Purpose::default()) }
    }
}

/// Checks that a message can have a purpose.
pub(crate) fn check_purpose(purpose: Purpose, publish: &Publish, has_key: bool) -> Result<(), PurposeFault> {
    if purpose != Purpose::default() && publish.delay_interval.is_some() {
        return Err(PurposeFault::Delayed);
    }
    if !purpose.is_online_only {
        return Ok(());
    }
    if publish.qos != QoS::AtMostOnce {
        return Err(PurposeFault::Acknowledged);
    }
    if publish.retain {
        return Err(PurposeFault::Retained);
    }
    if has_key { Err(PurposeFault::Keyed) } else { Ok(()) }
}
