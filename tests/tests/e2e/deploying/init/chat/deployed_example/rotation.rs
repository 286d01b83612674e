//! The operator replaces the files of the backend's secrets while people chat.

use std::fs;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::{eventually_within, request};
use serde_json::json;

use super::accounts::sign_up;
use super::{Operator, SECRET_FILE, TOKEN_FILE, deploy};

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn no_request_fails_while_the_token_and_the_signing_secret_are_replaced() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    let [writer, reader] = ["writer", "reader"].map(|name| sign_up(&trial, name));
    let (mut sender, mut recipient) = (trial.device_of(&writer), trial.device_of(&reader));
    let mut count = 0;
    let mut exchange = || {
        count += 1;
        let id = format!("m{count}");
        sender.send(&json!({"id": id, "to": reader.userid, "text": id}));
        sender.expect("sent", &id);
        recipient.expect("inbox", &id);
        sender.expect("delivered", &id);
    };
    exchange();

    // A shell's `>` first empties the file.
    let old_token = format!("Bearer {}", operator.read(TOKEN_FILE).trim());
    operator.write(TOKEN_FILE, "");
    exchange();
    operator.write(TOKEN_FILE, &format!("{}\n", "7c".repeat(32)));
    eventually_within(PATIENCE, "the broker refuses the old token", || {
        exchange();
        let response = request(trial.broker.rest.addr, "GET", "/api/v1/users", &[("Authorization", &old_token)], None);
        (response.unwrap().status == 401).then_some(())
    });

    let new_secret = format!("whsec_{}\n", STANDARD.encode([7; 32]));
    for content in [format!("{}\n{new_secret}", operator.read(SECRET_FILE).trim()), new_secret] {
        operator.write("next", &content);
        operator.chmod("next", 0o600);
        fs::rename(operator.path("next"), operator.path(SECRET_FILE)).unwrap();
        exchange();
    }
    // The test signs with the first secret.
    eventually_within(PATIENCE, "the backend refuses the old secret", || {
        exchange();
        (trial.post(&json!({"type": "batch", "items": []})).status == 401).then_some(())
    });
    exchange();
    sign_up(&trial, "newcomer");

    assert_eq!(trial.printed("backend: refused a request").len(), 1);
    assert_eq!(trial.printed("backend: a call to the broker failed"), [""; 0]);
}
