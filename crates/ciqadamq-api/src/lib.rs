//! The bodies of the REST API's requests and responses, with their conversions from the types of `ciqadamq-core`.
//!
//! The command line must read the responses of the previous release and of newer ones, which gives these rules:
//!
//! - A new field of a released response is an `Option`, or has `#[serde(default)]` until its release is the previous one.
//! - A response refuses no unknown field. It holds one of several words as a `String`, because an enum would refuse a
//!   new word.
//! - A request omits a new field unless it is needed, because the previous release refuses unknown fields.
//!
//! A doc comment on a type or field is its description in the OpenAPI document. salvo takes every `Option` and every
//! field with a default for optional, so `#[salvo(schema(required))]` marks those that the node always sends.
//!
//! The node parses a request with its strict parser, so only the types of [`import`] can deserialise one.
#![allow(missing_docs, reason = "a field whose name explains it has no description in the OpenAPI document")]

mod acl;
mod amqp;
mod cluster;
mod events;
mod groups;
mod http_groups;
pub mod import;
pub mod json;
mod messages;
mod node;
mod presence;
mod problems;
mod queues;
mod sessions;
mod stats;
mod store;
mod stuck;
mod userids;
mod users;
mod work;

pub use acl::*;
pub use amqp::*;
pub use cluster::*;
pub use events::*;
pub use groups::*;
pub use http_groups::*;
pub use messages::*;
pub use node::*;
pub use presence::*;
pub use problems::*;
pub use queues::*;
pub use sessions::*;
pub use stats::*;
pub use store::*;
pub use stuck::*;
pub use userids::*;
pub use users::*;
pub use work::*;
