//! Opens the file `oidc-keys` that releases have stored since 2.7.0. `examples/fixtures/oidc.rs` writes it.

use std::fs;

use ciqadamq_tests::fixtures::{OIDC_KEYS, Release, notes, oidc_options};
use ciqadamq_tests::oidc::{KEYS, Provider, Response};
use ciqadamq_tests::{Broker, Connect, Link, Version};

use super::interface::wait_for_noted_metrics;

#[test]
fn stored_key_verifies_a_token_while_the_provider_is_down() {
    for release in Release::V2_7.and_later() {
        let provider = Provider::start(&[]);
        provider.respond(KEYS, Response::With(503, String::new()));
        let url = provider.url(KEYS);
        let broker = Broker::start_with_files(oidc_options(&url), |dir| {
            release.unpack("oidc-keys", dir);
            // The file names the port of the generator's provider, which another test may have now.
            let file = dir.join(OIDC_KEYS);
            let stored = fs::read_to_string(&file).unwrap();
            fs::write(file, stored.replace(notes(dir)["jwks_url"].as_str().unwrap(), &url)).unwrap();
        });
        let notes = notes(broker.dir());
        let login = Connect::new(Version::V5, Link::Tcp, "phone").login("ua", notes["token"].as_str().unwrap());
        broker.connect(&login).accepted();
        wait_for_noted_metrics(release, &broker);
    }
}
