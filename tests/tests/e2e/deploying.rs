//! The files in `deploy`, with HAProxy and Kubernetes.

mod deployment;
mod haproxy;
#[cfg(unix)]
mod kubernetes;
