//! The REST API, the console, the command line and the metrics.

mod alerts;
mod cli;
mod dashboard;
mod errors;
mod input;
mod metrics;
mod openapi;
mod operations;
mod other_versions;
mod pipes;
mod rest;
mod rest_crowd;
mod rest_misuse;
mod rest_nulls;
#[cfg(unix)]
mod user_files;
