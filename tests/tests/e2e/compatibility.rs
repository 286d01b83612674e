//! The interface and the data of the released versions keep working. See `fixtures/README.md`.

#[cfg(unix)]
mod accounts;
pub(crate) mod data;
#[cfg(unix)]
mod events;
#[cfg(unix)]
mod exchanges;
mod interface;
#[cfg(unix)]
mod policies;
#[cfg(unix)]
mod queues;
mod vault_refusal;
