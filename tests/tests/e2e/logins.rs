//! Who may connect.

mod anonymous;
pub mod auth_http;
mod ca_files;
mod credentials;
mod guessing;
#[cfg(unix)]
pub mod kept_sessions;
pub mod oidc;
mod own_tokens;
#[cfg(unix)]
mod same_password;
mod throttling;
#[cfg(unix)]
pub mod userids;
#[cfg(unix)]
mod verifiers;
