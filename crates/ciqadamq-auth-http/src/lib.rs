#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod cache;
mod client;
mod config;
mod metrics;
mod plugin;
mod protocol;
mod rights;

pub use client::{SetupError, check};
pub use config::{AuthHttpConfig, Method, Urls};
pub use plugin::register;
