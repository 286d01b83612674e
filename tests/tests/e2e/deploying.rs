//! `ciqadamq init`, and the files in `deploy`, with HAProxy, nginx, Kubernetes and Helm.

mod deployment;
mod haproxy;
#[cfg(unix)]
mod helm;
#[cfg(target_os = "linux")]
mod init;
#[cfg(unix)]
mod kubernetes;
#[cfg(target_os = "linux")]
mod nginx;
#[cfg(target_os = "linux")]
mod one_server;
#[cfg(target_os = "linux")]
mod platforms;
#[cfg(target_os = "linux")]
mod test_broker;
