//! Who may connect.

mod anonymous;
mod auth_http;
mod ca_files;
mod credentials;
mod guessing;
#[cfg(unix)]
mod kept_sessions;
mod oidc;
mod own_tokens;
#[cfg(unix)]
mod same_password;
mod throttling;
#[cfg(unix)]
mod userids;
#[cfg(unix)]
mod verifiers;
