//! Verifies credentials, throttles logins and reports revocations.
//!
//! A successful login yields a [`ciqadamq_core::Principal`]. Every change of a user passes through this plugin before
//! it is acknowledged, and revokes the principals that have lost a right. The plugin that runs the sessions then ends
//! them.
//!
//! Use [`register_admission`] beside `ciqadamq-connection`, and [`register`] on a server with rmqtt's own listeners.

mod admission;
mod brake;
mod config;
mod fast;
mod guesses;
mod hooks;
mod imported;
mod login;
mod metrics;
mod phc;
mod pool;
mod rejected;
mod stock;
mod throttle;
mod upkeep;
mod verifiers;

pub use admission::Authenticator;
pub use admission::plugin::{AdmissionDeps, register_admission, register_open_admission};
pub use config::{AuthConfig, ExternalUserid, LoginOptions};
pub use hooks::PRIORITY;
pub use login::rabbitmq::HttpLogins;
pub use phc::HashParams;
pub use pool::HashPool;
pub use stock::{Auth, AuthDeps, Sessions, register};
