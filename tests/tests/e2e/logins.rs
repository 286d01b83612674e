//! Who may connect.

mod anonymous;
pub mod auth_http;
mod credentials;
#[cfg(unix)]
pub mod kept_sessions;
pub mod oidc;
#[cfg(unix)]
mod same_password;
mod throttling;
#[cfg(unix)]
pub mod userids;
#[cfg(unix)]
mod verifiers;
