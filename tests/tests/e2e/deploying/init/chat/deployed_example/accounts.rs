//! Sign-up, its limits, and erasure, without a browser.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::{Account, Broker, Response, request};
use serde_json::{Value, json};

use super::{Operator, Trial, deploy, deploy_with_limits};

pub const PASSWORD: &str = "a long password";
const JSON: (&str, &str) = ("Content-Type", "application/json");
const DEVICES_MAX: usize = 2;
const SIGN_UPS_PER_ADDRESS: usize = 2;
const PASSWORD_CHECKS_PER_ADDRESS: usize = 3;
const PASSWORD_CHECKS_PER_PERSON: usize = 6;

#[test]
fn an_erasure_leaves_no_trace_in_the_database_and_keeps_other_peoples_texts() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    let [leaver, stayer, third] = ["leaver", "stayer", "third"].map(|name| sign_up(&trial, name));
    let texts = [(&leaver, &stayer, "secret-1"), (&stayer, &leaver, "secret-2"), (&third, &stayer, "kept")];
    for (from, to, text) in texts {
        let mut device = trial.device_of(from);
        device.send(&json!({"id": text, "to": to.userid, "text": text}));
        while device.client.message().topic != format!("chat/{}/sent", from.userid) {}
        trial.disconnect(device);
    }
    let push = trial.wait_for_line(&format!("push to {}", stayer.userid));
    assert!(push.ends_with("wrote a text"), "the log quotes a text: {push}");

    assert_eq!(call(&trial, "DELETE", "/account", &leaver, &credentials("leaver", PASSWORD)).status, 200);
    assert_eq!(logins_in(&trial.broker, &leaver), 0);
    assert_eq!(trial.broker.rest.session(&leaver.userid), None);
    assert_eq!(call(&trial, "PUT", "/device", &leaver, &json!({})).status, 401);
    let body = json!({"id": "late", "to": stayer.userid, "text": "secret-3"}).to_string();
    let waiting = json!({"type": "message", "id": "late", "sender": leaver.userid, "payload": body, "at": 1});
    assert_eq!(trial.post_list(&[waiting]), json!(["late"]));

    let history = trial.get("/history", Some(&basic(&stayer))).json();
    assert_eq!(history["texts"].as_array().unwrap().iter().map(|text| &text["text"]).collect::<Vec<_>>(), ["kept"]);
    for file in fs::read_dir(operator.path("data")).unwrap().map(Result::unwrap) {
        let content = String::from_utf8_lossy(&fs::read(file.path()).unwrap()).into_owned();
        for trace in ["leaver", "secret-", &leaver.userid, PASSWORD, &stayer.password] {
            assert!(!content.contains(trace), "{:?} has {trace}", file.path());
        }
    }
}

#[test]
fn repeats_add_no_account_and_only_the_newest_devices_stay() {
    let operator = Operator::new();
    let trial = deploy_with_limits(&operator, &[("DEVICES_MAX", DEVICES_MAX)]);
    let devices: Vec<_> = (0..=DEVICES_MAX).map(|_| sign_up(&trial, "writer")).collect();
    assert!(devices.iter().all(|device| device.userid == devices[0].userid));
    assert_eq!(call(&trial, "PUT", "/device", &devices[0], &json!({})).status, 401);
    assert_eq!(call(&trial, "PUT", "/device", &devices[1], &json!({})).status, 200);
    assert_eq!(logins_in(&trial.broker, &devices[0]), DEVICES_MAX);
}

#[test]
fn a_renewed_login_lifts_no_ban() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    let account = sign_up(&trial, "writer");
    assert_eq!(
        trial.broker.rest.patch(&format!("/api/v1/userids/{}", account.userid), &json!({"disabled": true})).status,
        200
    );
    trial.broker.rest.delete_user(&account.username);
    assert_eq!(call(&trial, "PUT", "/device", &account, &json!({})).status, 200);
    assert_eq!(trial.broker.rest.get(&format!("/api/v1/users/{}", account.username)).json()["banned"], true);
}

#[test]
fn invalid_names_and_passwords_are_refused() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    let names = ["", "a b", "<b>", "a\n", "\u{430}", &"a".repeat(33)].map(|name| credentials(name, PASSWORD));
    let passwords = ["seven..", &"a".repeat(201)].map(|password| credentials("writer", password));
    let shapes = [json!([]), json!({"name": 1, "password": PASSWORD}), json!({"name": "writer"})];
    let mut bodies: Vec<_> = names.iter().chain(&passwords).chain(&shapes).map(Value::to_string).collect();
    bodies.extend(["[".repeat(4000), r#"{"name": "writer", "password": "12345678\ud800"}"#.into()]);
    for body in bodies {
        assert_eq!(post_from(&trial, "192.0.2.1", "/account", &body).status, 400, "{body}");
    }
    assert_eq!(post_from(&trial, "192.0.2.1", "/account", &" ".repeat(5000)).status, 413);

    let account = sign_up(&trial, "writer");
    let mut device = trial.device_of(&account);
    let half_a_pair = r#"{"id": "odd", "to": "\ud800", "text": ""}"#;
    device.client.publish_ok(&format!("chatsync/{}", account.userid), half_a_pair, 1);
    device.expect("refused", "odd");
}

#[test]
fn sign_ups_are_limited_for_each_network_and_for_the_site() {
    let operator = Operator::new();
    let limits = [("SIGN_UPS_PER_ADDRESS", SIGN_UPS_PER_ADDRESS), ("SIGN_UPS_PER_SITE", SIGN_UPS_PER_ADDRESS + 1)];
    let trial = deploy_with_limits(&operator, &limits);
    let sign_up_from = |address: &str, number: usize| {
        post_from(&trial, address, "/account", &credentials(&format!("p{number}"), PASSWORD).to_string())
    };
    for number in 0..SIGN_UPS_PER_ADDRESS {
        // Only the last entry is the proxy's.
        assert_eq!(sign_up_from(&format!("192.0.2.{number}, 2001:db8::{number}"), number).status, 200);
    }
    let refusal = sign_up_from("2001:db8::ffff", SIGN_UPS_PER_ADDRESS);
    assert_eq!((refusal.status, refusal.header("retry-after").is_some()), (429, true));
    trial.wait_for_line("backend: the sign-ups from 2001:db8::/64 have reached their limit");
    assert_eq!(sign_up_from("2001:db8:1::1", SIGN_UPS_PER_ADDRESS).status, 200);
    assert_eq!(sign_up_from("192.0.2.9", SIGN_UPS_PER_ADDRESS + 1).status, 429);
}

#[test]
fn guesses_are_limited_for_each_address_and_for_each_person() {
    let operator = Operator::new();
    let limits = [
        ("PASSWORD_CHECKS_PER_ADDRESS", PASSWORD_CHECKS_PER_ADDRESS),
        ("PASSWORD_CHECKS_PER_PERSON", PASSWORD_CHECKS_PER_PERSON),
    ];
    let trial = deploy_with_limits(&operator, &limits);
    let account = sign_up(&trial, "writer");
    let attempt =
        |address, path, password| post_from(&trial, address, path, &credentials("writer", password).to_string()).status;
    for _ in 0..PASSWORD_CHECKS_PER_ADDRESS {
        assert_eq!(attempt("192.0.2.2", "/device", "a wrong guess"), 403);
    }
    assert_eq!(attempt("192.0.2.2", "/device", PASSWORD), 429);
    assert_eq!(attempt("192.0.2.3", "/device", PASSWORD), 200);
    // The sign-up and that sign-in count too.
    for _ in PASSWORD_CHECKS_PER_ADDRESS + 2..PASSWORD_CHECKS_PER_PERSON {
        assert_eq!(attempt("192.0.2.3", "/account", "a wrong guess"), 409);
    }
    assert_eq!(attempt("192.0.2.4", "/device", PASSWORD), 429);
    assert_eq!(trial.get("/history", Some(&basic(&account))).status, 200);
}

/// Returns the device's login.
#[track_caller]
pub fn sign_up(trial: &Trial<'_>, name: &str) -> Account {
    let login = post_from(trial, "192.0.2.1", "/account", &credentials(name, PASSWORD).to_string()).json();
    let [username, userid, password] =
        ["username", "userid", "password"].map(|key| login[key].as_str().unwrap().into());
    Account { username, userid, password }
}

/// The login in the form that [`Trial::get`] takes.
pub fn basic(account: &Account) -> String {
    format!("{}:{}", account.username, account.password)
}

pub fn credentials(name: &str, password: &str) -> Value {
    json!({"name": name, "password": password})
}

/// Posts as the proxy does for a visitor with this address.
fn post_from(trial: &Trial<'_>, address: &str, path: &str, body: &str) -> Response {
    request(trial.backend_addr, "POST", path, &[JSON, ("X-Forwarded-For", address)], Some(body.as_bytes())).unwrap()
}

pub fn call(trial: &Trial<'_>, method: &str, path: &str, account: &Account, body: &Value) -> Response {
    let authorization = format!("Basic {}", STANDARD.encode(basic(account)));
    let headers = [JSON, ("Authorization", authorization.as_str())];
    request(trial.backend_addr, method, path, &headers, Some(body.to_string().as_bytes())).unwrap()
}

pub fn logins_in(broker: &Broker, account: &Account) -> usize {
    let list = broker.rest.get(&format!("/api/v1/users?userid={}", account.userid)).json();
    list["users"].as_array().unwrap().len()
}
