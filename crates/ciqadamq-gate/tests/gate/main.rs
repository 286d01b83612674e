//! The gate between real sockets: clients of every kind on one side, a recording handler on the other.
#![allow(clippy::unwrap_used, missing_docs)]

mod binding;
mod carrying;
mod limits;
mod plain_tcp;
mod proxy;
mod shutdown;
mod stream;
mod support;
mod tls;
mod tls_queue;
mod tls_records;
mod websocket;
