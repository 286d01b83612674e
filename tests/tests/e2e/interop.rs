//! The MQTT standards, third-party clients, small devices and slow networks.

mod clients;
#[cfg(unix)]
mod device_client;
#[cfg(unix)]
mod devices;
mod dollar_levels;
mod leniency;
mod protocol;
#[cfg(unix)]
mod slow_links;
mod websocket;
