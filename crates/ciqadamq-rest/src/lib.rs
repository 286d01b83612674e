//! The REST API of a ciqadamq node, on salvo.
//!
//! **Purpose.** The crate translates HTTP requests into calls of the core's traits ([`UserDirectory`],
//! [`PasswordHashing`], [`SessionControl`], [`AccessRules`], [`Health`], [`Peers`]). It decides only what a token
//! may do, and keeps only counters. Every node serves the whole API.
//!
//! **The path of a request.** The listener of `ciqadamq-http` limits its connection. `service` finds its route in
//! `routes` and checks the token and its scopes. Only then may a handler read the body, through `body` and `json`. The handler returns
//! a `reply` or an `error`. The types of their bodies are in `ciqadamq-api`, and also generate the OpenAPI document.
//!
//! **Limits.** There are at most `max_connections`, each with one request at a time. A head has at most 64 KiB and 100
//! headers, and a body `body_bytes_max`. The head, the body, the handler and a client that does not read each have a
//! timeout. At most 1,024 user changes are in progress. A page has at most 1,000 users or sessions, and a list without
//! a limit is streamed.
//!
//! **Deliberately absent:** tokens in queries or cookies, CORS, HTTP/2, and passwords or tokens in logs. Every path
//! needs a token, except `/health`, `/ready`, the console's files and those that the configuration opens.
//!
//! [`UserDirectory`]: ciqadamq_core::UserDirectory
//! [`PasswordHashing`]: ciqadamq_core::PasswordHashing
//! [`SessionControl`]: ciqadamq_core::SessionControl
//! [`AccessRules`]: ciqadamq_core::AccessRules
//! [`Health`]: ciqadamq_core::Health
//! [`Peers`]: ciqadamq_core::Peers

mod app;
mod bearer;
mod body;
mod brake;
mod config;
mod console;
mod docs;
mod error;
mod json;
mod metrics;
mod plugin;
mod privileged;
mod query;
mod reply;
mod route;
mod routes;
mod server;
mod service;
mod state;
mod token_file;
mod tokens;
mod upgrade;
mod waiting;

pub use app::RestDeps;
pub use ciqadamq_http::OpenRequests;
pub use config::{RestConfig, RestTransport};
pub use docs::openapi;
pub use plugin::{PLUGIN_NAME, RestHandle, register};
pub use server::{RestError, Server};
pub use state::{NodeView, PluginView};
pub use token_file::{TokenFileError, load_or_create_token_file};
pub use tokens::{Credential, TokenError, Tokens};
