//! An AMQP client replaces its token on the open connection.

use ciqadamq_tests::amqp::{Client, Closed, Fields, Login, Queue, Reply, method};
use ciqadamq_tests::{BrokerOptions, free_addresses, unix_secs};
use serde_json::json;

use super::Site;
use super::signing::Key;

pub fn update_secret(client: &mut Client, token: &str) -> Reply<()> {
    client.channel = 0;
    client.call(method::CONNECTION_UPDATE_SECRET, &Fields::new().long_bytes(token.as_bytes()).short_text("renewal"))?;
    client.open_channel().map(drop)
}

#[test]
fn an_amqp_connection_lasts_as_long_as_the_latest_valid_token_of_its_user() {
    let [amqp] = free_addresses();
    let site = Site::start(BrokerOptions::new().set("rabbitmq.amqp_addr", amqp.to_string()));
    let token = |sub, secs: u64| site.key.sign(&site.claims(sub, &json!({"exp": unix_secs() + secs})));
    let connect = |token: &str| Login::new("ann", token).connect(amqp).unwrap();
    // Long enough for the logins on a busy machine.
    let first = token("ann", 5);
    let [mut renewed, mut unchanged, mut shortened] = [&first, &first, &token("ann", 3600)].map(|token| connect(token));
    update_secret(&mut renewed, &token("ann", 3600)).unwrap();
    update_secret(&mut shortened, &first).unwrap();
    assert_eq!([unchanged.closed(), shortened.closed()], [Closed::Connection(320); 2]);
    renewed.declare(&Queue::exclusive("")).unwrap();

    let forged = Key::new("ES256", "first").sign(&site.claims("ann", &json!({})));
    for refused in [first, token("bob", 3600), forged, "a password".into()] {
        assert_eq!(update_secret(&mut connect(&token("ann", 3600)), &refused), Err(Closed::Connection(530)));
    }
}
