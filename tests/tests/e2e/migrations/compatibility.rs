//! The interface and the data of the released versions keep working. See `fixtures/README.md`.

#[cfg(unix)]
mod accounts;
pub(crate) mod data;
#[cfg(unix)]
mod declarations;
#[cfg(unix)]
mod events;
#[cfg(unix)]
mod exchanges;
mod interface;
mod kafka;
mod oidc;
#[cfg(unix)]
mod policies;
#[cfg(unix)]
mod queues;
#[cfg(unix)]
mod rooms;
mod vault_refusal;
#[cfg(unix)]
mod work;
