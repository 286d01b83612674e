//! The example with two cells. The promise run checks the texts during an outage and a move.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use ciqadamq_tests::programs::{output, text};
use ciqadamq_tests::{Signal, eventually, unix_millis};
use serde_json::{Value, json};

use super::accounts::{PASSWORD, basic, call, credentials, logins_in, sign_up};
use super::{Operator, Trial, deploy, install, start_command};
use crate::deploying::init::chat::trial::Device;

const CELLS: &str = "second=second/backend.env";
/// A userid and a cell follow.
pub const MOVE: &str = "PYTHONDONTWRITEBYTECODE=1 CHAT_DATABASE=data/chat.db CHAT_CELLS=second=second/backend.env \
    venv/bin/python3 app/move.py site/backend.env";
/// The backend gives a call to a node this time, which a request must not spend on another cell.
const API_TIMEOUT: Duration = Duration::from_secs(4);

#[test]
fn wrong_settings_and_impossible_moves_are_refused() {
    let operator = Operator::new();
    let mut trial = deploy(&operator);
    let (second, second_node) = trial.start_second_cell();
    let account = sign_up(&trial, "writer");
    let userid = &account.userid;

    let of_second = operator.read("second/backend.env");
    let secret = operator.variable("WEBHOOK_SECRET");
    operator.write("secret.env", &format!("{of_second}CIQADAMQ_WEBHOOK_SECRET={secret}\n"));
    operator.write("path.env", &of_second.replace("/events", "/other"));
    operator.write("empty.env", "");
    let settings = [
        ("CHAT_CELLS", "second/backend.env", "must look like NAME=FILE"),
        ("CHAT_CELLS", "first=second/backend.env", "another cell has the name first"),
        ("CHAT_CELLS", "second=empty.env", "the cell second: empty.env does not set CIQADAMQ_API_URLS"),
        ("CHAT_CELLS", "second=site/backend.env", "the cells first and second have the same API URL"),
        ("CHAT_CELLS", "second=secret.env", "have the same signing secret"),
        ("CHAT_CELLS", "second=path.env", "have different paths"),
        ("CHAT_SIGN_UP_CELLS", "second", "there is no cell second; the cells are first"),
    ];
    for (name, value, reason) in settings {
        assert_refused(start_command(&operator, &trial).env(name, value), reason);
    }

    let refuse_move =
        |arguments: &str, reason| assert_refused(&mut operator.shell(&format!("{MOVE} {arguments}")), reason);
    refuse_move(&format!("{userid} third"), "there is no cell third; the cells are first, second");
    refuse_move(&format!("{userid} second"), "restart it with the same CHAT_CELLS");
    start_with_cells(&operator, &mut trial, "second");
    refuse_move("writer second", "nobody has the userid 'writer'");
    trial.broker.rest.set_banned(userid, true);
    refuse_move(&format!("{userid} second"), "is banned in the cell first");
    trial.broker.rest.set_banned(userid, false);

    // The text cannot leave the old cell while the backend is down.
    trial.stop_backend();
    trial.device_of(&account).send(&json!({"id": "waiting", "to": userid, "text": ""}));
    operator.write("app/move.py", &operator.read("app/move.py").replace("DRAIN_SECS = 30", "DRAIN_SECS = 1"));
    refuse_move(&format!("{userid} second"), "still wait in the old cell");
    start_with_cells(&operator, &mut trial, "second");
    assert_eq!(call(&trial, "PUT", "/device", &account, &json!({})).status, 200);
    assert_eq!([&trial.broker, &second].map(|cell| logins_in(cell, &account)), [1, 0]);

    drop(second_node);
    refuse_move(&format!("{userid} second"), "a call to a cell failed");
    assert_eq!(logins_in(&trial.broker, &account), 1);

    // A sign-up in the lost cell leaves the name free for another cell.
    assert_eq!(call(&trial, "POST", "/account", &account, &credentials("newcomer", PASSWORD)).status, 503);
    start_with_cells(&operator, &mut trial, "first");
    assert_eq!(logins_in(&trial.broker, &sign_up(&trial, "newcomer")), 1);
}

#[test]
fn a_user_whose_move_the_database_has_forgotten_is_sent_home() {
    let operator = Operator::new();
    let mut trial = deploy(&operator);
    let (second, _second_node) = trial.start_second_cell();
    start_with_cells(&operator, &mut trial, "first");
    let account = sign_up(&trial, "mover");
    trial.stop_backend();
    output(&mut operator.shell("cp -R data backup"));
    output(&mut operator.shell(&format!("{MOVE} {} second", account.userid)));
    start_with_cells(&operator, &mut trial, "first");
    let logins = |trial: &Trial<'_>| [&trial.broker, &second].map(|cell| logins_in(cell, &account));
    assert_eq!(call(&trial, "PUT", "/device", &account, &json!({})).status, 200);
    assert_eq!(logins(&trial), [0, 1]);

    trial.stop_backend();
    let mut stray = Device::connect(&second, &account);
    stray.send(&json!({"id": "stray", "to": account.userid, "text": ""}));
    output(&mut operator.shell("rm -r data && mv backup data"));
    start_with_cells(&operator, &mut trial, "first");
    eventually("the wrong cell refuses the user", || (logins(&trial) == [0, 0]).then_some(()));
    assert_eq!(call(&trial, "PUT", "/device", &account, &json!({})).status, 200);
    assert_eq!(logins(&trial), [1, 0]);
    let history = || trial.get("/history", Some(&basic(&account))).json()["texts"].take();
    eventually("the text is stored", || (history()[0]["id"] == "stray").then_some(()));

    // A repeated move also ends the session of a device that is in the target already, and has missed texts there.
    second.create(&account.username, &account.userid, false, false);
    output(&mut operator.shell(&format!("{MOVE} {} second", account.userid)));
    assert_eq!(logins(&trial), [0, 0]);
}

#[test]
fn a_site_adds_a_cell_and_signs_out_and_erases_in_the_right_cells() {
    let operator = Operator::new();
    let mut trial = deploy(&operator);
    let (second, _second_node) = trial.start_second_cell();
    let stayer = sign_up(&trial, "stayer");
    start_with_cells(&operator, &mut trial, "second");
    let [leaver, other_device] = ["leaver"; 2].map(|name| sign_up(&trial, name));
    let logins = |account| [&trial.broker, &second].map(|cell| logins_in(cell, account));
    assert_eq!([logins(&stayer), logins(&leaver)], [[1, 0], [0, 2]]);
    for (account, cell) in [(&stayer, &trial.broker), (&leaver, &second)] {
        let shown = trial.get("/account", Some(&basic(account))).json();
        assert!(shown["brokerUrls"][0].as_str().unwrap().contains(&cell.ws.to_string()), "{shown}");
    }
    assert_refused(&mut start_command(&operator, &trial), "CHAT_CELLS lacks second");

    let mut device = Device::connect(&second, &leaver);
    device.send(&json!({"id": "hello", "to": stayer.userid, "text": ""}));
    device.expect("sent", "hello");
    assert_eq!(call(&trial, "DELETE", "/device", &other_device, &json!({})).status, 200);
    assert_eq!(logins(&leaver), [0, 1]);

    output(&mut operator.shell(&format!("{MOVE} {} first", leaver.userid)));
    assert_eq!(call(&trial, "PUT", "/device", &leaver, &json!({})).status, 200);
    assert_eq!(logins(&leaver), [1, 0]);
    // A restore of the old cell brings a login back in the same way.
    second.create(&leaver.username, &leaver.userid, false, false);
    assert_eq!(call(&trial, "DELETE", "/account", &leaver, &credentials("leaver", PASSWORD)).status, 200);
    assert_eq!(logins(&leaver), [0, 0]);
    for file in fs::read_dir(operator.path("data")).unwrap().map(Result::unwrap) {
        let content = String::from_utf8_lossy(&fs::read(file.path()).unwrap()).into_owned();
        assert!(!content.contains(&leaver.userid), "{:?} has the userid", file.path());
    }
}

#[test]
fn a_retry_keeps_its_split_and_a_cell_that_hangs_fails_only_its_own_items() {
    let operator = Operator::new();
    let mut trial = Trial::start(&operator, "--preset chat");
    let (second, second_node) = trial.start_second_cell();
    install(&operator);
    let mut command = start_command(&operator, &trial);
    command.arg("--demo").env("CHAT_CELLS", CELLS);
    trial.start_backend(command);
    let mut stayer = trial.device("u1");
    let before_move = item("u1", &json!({"id": "before", "room": "lobby", "text": ""}));
    assert_eq!(trial.post_list(std::slice::from_ref(&before_move)), json!(["before"]));
    stayer.expect("room", "before");

    output(&mut operator.shell(&format!("{MOVE} u2 second")));
    stayer.client.subscribe(&["presence/u1/#"]);
    let mut mover = Device::connect(&second, &second.user("u2"));
    assert_eq!(stayer.client.message().topic, "presence/u1/u2");
    let presence = trial.get("/presence?userid=u1&userid=u2", None).json()["presence"].take();
    assert_eq!([&presence["u1"]["online"], &presence["u2"]["online"]], [true, true]);

    // Neither the retry nor the old cell's late event reaches a device.
    assert_eq!(trial.post_list(&[before_move, offline_event("u2")]), json!(["before", "u2"]));
    stayer.send(&json!({"id": "private", "to": "u2", "text": ""}));
    stayer.expect("sent", "private");
    mover.expect("inbox", "private");
    stayer.expect("delivered", "private");

    Signal::Stop.send(second_node.process.id());
    let across = item("u1", &json!({"id": "across", "room": "lobby", "text": ""}));
    let list = [across.clone(), item("u3", &json!({"id": "invalid"})), offline_event("u1")];
    let started = Instant::now();
    assert_eq!(trial.post_list(&list), json!(["invalid", "u1"]));
    assert_eq!(trial.post_list(&list), json!(["invalid", "u1"]));
    assert_eq!(trial.post_list(&[]), json!([]));
    assert!(started.elapsed() < API_TIMEOUT, "{:?}", started.elapsed());
    stayer.expect("room", "across");

    Signal::Continue.send(second_node.process.id());
    eventually("the retry succeeds", || (trial.post_list(std::slice::from_ref(&across))[0] == "across").then_some(()));
    stayer.send(&json!({"id": "last", "room": "lobby", "text": ""}));
    stayer.expect("room", "last");
    mover.expect("room", "across");
    mover.expect("room", "last");
}

/// Replaces the backend by one that knows both cells.
pub fn start_with_cells(operator: &Operator, trial: &mut Trial<'_>, sign_up_cells: &str) {
    let mut command = start_command(operator, trial);
    command.env("CHAT_CELLS", CELLS).env("CHAT_SIGN_UP_CELLS", sign_up_cells);
    trial.start_backend(command);
}

#[track_caller]
fn assert_refused(command: &mut Command, reason: &str) {
    let result = command.output().unwrap();
    let printed = text(&result);
    assert!(result.status.code() == Some(1) && printed.starts_with("error: ") && printed.contains(reason), "{printed}");
}

/// The item has the text's own id.
fn item(sender: &str, body: &Value) -> Value {
    json!({"type": "message", "id": body["id"], "sender": sender, "payload": body.to_string(), "at": unix_millis()})
}

/// The item's id is the userid.
fn offline_event(userid: &str) -> Value {
    json!({"type": "presence", "id": userid, "event": {"userid": userid, "online": false, "at": unix_millis()}})
}
