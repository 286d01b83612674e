//! Wraps rmqtt's router and stores, so that they can hold topics with `$` in a later level.

mod router;
mod stores;

pub(crate) use self::router::EscapingRouter;
pub(crate) use self::stores::wrap_stores;
