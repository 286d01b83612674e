//! Small devices and fleets that come from Mosquitto. A test that starts with `mosquitto_` shows that it behaves alike.

mod acl_file;
mod fleets;
mod limits;
mod tls;

use ciqadamq_tests::BrokerOptions;

/// The settings of configs/mosquitto.toml.
fn like_mosquitto() -> BrokerOptions {
    BrokerOptions::new().set_all(include_str!("../../../../configs/mosquitto.toml"))
}

/// Like [`like_mosquitto`], with the sample's lines for `allow_anonymous`. The test must create the user `anonymous`.
fn accepting_everybody() -> BrokerOptions {
    like_mosquitto().set("auth.anonymous_user", "anonymous").set("auth.accept_unknown_names", true)
}
