//! The edge between the log's formats and [`crate::model`].
//!
//! Each cluster version has added forms of publish, connect, leave, settle, manage and the settings beside the earlier
//! ones. `entry` defines them, and only this folder and the snapshot's codec name them. `cargo xtask lint` checks that.

mod decode;
mod encode;
mod settings;
#[cfg(test)]
mod tests;

pub(crate) use self::encode::{Encoded, encode_connect};
pub(crate) use self::settings::SettingsPart;
