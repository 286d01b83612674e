//! What rmqtt and its official plugins see of the sessions: their table, the stores, and the hooks that no connection fires.

pub(crate) mod acl_hooks;
pub(crate) mod adapter;
pub(crate) mod calls;
pub(crate) mod dollar_levels;
pub(crate) mod plugin;
pub(crate) mod session_hooks;
pub(crate) mod store;
pub(crate) mod stream_hooks;
