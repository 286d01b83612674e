//! Small devices and fleets that come from Mosquitto. A test that starts with `mosquitto_` shows that it behaves alike.

mod acl_file;
mod fleets;
mod limits;
mod tls;

use ciqadamq_tests::BrokerOptions;

/// The settings of configs/mosquitto.toml.
fn like_mosquitto() -> BrokerOptions {
    BrokerOptions::new().set_all(include_str!("../../../configs/mosquitto.toml"))
}

/// The same with its lines for `allow_anonymous`. The user `anonymous` must be created.
fn accepting_everybody() -> BrokerOptions {
    like_mosquitto().set("auth.anonymous_user", "anonymous").set("auth.accept_unknown_names", true)
}
