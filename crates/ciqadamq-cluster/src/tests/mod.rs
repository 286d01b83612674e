//! Several nodes in one process, linked over loopback.

mod fakes;
mod links;
mod network;
mod plugin;
mod ports;
mod routes;
