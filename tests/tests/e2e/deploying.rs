//! The files in `deploy`, with HAProxy, nginx, Kubernetes and Helm.

mod deployment;
mod haproxy;
#[cfg(unix)]
mod helm;
#[cfg(unix)]
mod kubernetes;
#[cfg(target_os = "linux")]
mod nginx;
