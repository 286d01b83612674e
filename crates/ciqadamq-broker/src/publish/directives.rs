//! Takes the backend's instructions out of a client's message. A list of users stays in it until the hooks have run.

use ciqadamq_protocol::code;
use rmqtt::types::Publish;

use super::purpose::check_purpose;
use super::{Publisher, Refused};
use crate::base::directives::Directives;

impl Refused {
    pub(crate) fn directive(reason: &'static str) -> Self {
        Self { reason_string: Some(reason), ..Self::new(code::IMPLEMENTATION_SPECIFIC_ERROR, reason) }
    }
}

impl Publisher {
    /// Removes the idempotency key and the purpose from a message, and returns those of a trusted sender. Call it before the
    /// hooks, in which bridges deliver the message to other systems.
    ///
    /// # Errors
    /// Returns the reason for [`Refused::directive`]. The properties are removed in that case too.
    #[inline]
    pub(crate) fn take_directives(&self, publish: &mut Publish, is_trusted: bool) -> Result<Directives, &'static str> {
        let purpose = self.take_purpose(publish, is_trusted);
        let key = self.take_key(publish, is_trusted).map_err(|fault| fault.as_str())?;
        let purpose = purpose.map_err(|fault| fault.as_str())?;
        check_purpose(purpose, publish, key.is_some()).map_err(|fault| fault.as_str())?;
        Ok(Directives { key, purpose })
    }
}
