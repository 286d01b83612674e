//! The interface of the last release, and the data of all releases, keep working. See `fixtures/README.md`.

#[cfg(unix)]
mod accounts;
mod cluster_import;
mod data;
#[cfg(unix)]
mod declarations;
#[cfg(unix)]
mod events;
#[cfg(unix)]
mod exchanges;
mod interface;
#[cfg(unix)]
mod judgements;
mod kafka;
mod oidc;
#[cfg(unix)]
mod policies;
#[cfg(unix)]
mod purposes;
#[cfg(unix)]
mod queues;
mod rewinds;
#[cfg(unix)]
mod rooms;
mod vault_refusal;
#[cfg(unix)]
mod work;
