//! What the operator does, as the manual describes it.

use ciqadamq_tests::amqp::{Login, Queue, Reply};
use ciqadamq_tests::{Toml, random_token};
use serde_json::{Value, json};

use super::jobs;
use crate::actor::Actor;
use crate::violations::Kind;
use crate::week::Week;
use crate::week::ledger::Cause;
use crate::week::letters::TEXT_BYTES;
use crate::week::status::Row;
use crate::week::workers::{EVENTS_GROUP, GROUP};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sessions {
    Keep,
    End,
}

/// Declares the backend's groups. Nobody ever reads the latest reports or the failed job, and neither is a problem.
pub fn set_up(week: &Week) {
    if week.site.is_old_release {
        week.ledger.violations.add(Kind::CommandFailed, "this broker cannot declare groups".into());
    } else {
        run(week, &["groups", "declare", GROUP]);
        run(week, &["groups", "declare", EVENTS_GROUP]);
    }
    if let Err(closed) = fill_unread_queues(week) {
        week.ledger.violations.add(Kind::CommandFailed, format!("the unread queues cannot be filled: {closed:?}"));
    }
}

/// Repeats a command of the CLI until it succeeds.
pub fn run(week: &Week, args: &[&str]) {
    week.expect(Kind::CommandFailed, || week.site.command(1, args));
}

pub fn kick(week: &Week, client_id: &str) {
    let response = week.site.any_node().rest.delete(&format!("/api/v1/sessions/{client_id}"));
    if response.status == 204 {
        week.ledger.end_session(client_id);
    } else {
        week.ledger.violations.add(Kind::SessionLost, format!("a kick: {} {}", response.status, response.text()));
    }
}

/// Some of the phones may be asleep.
pub fn change_user_passwords(week: &mut Week) {
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    let phones = week.random.shuffled(&week.phones.regular);
    for (phone, sessions) in phones.iter().zip([Sessions::Keep, Sessions::End].repeat(4)) {
        change_password(week, &[&phone.actor], sessions);
    }
}

/// The workers are in the middle of their work.
pub fn change_backend_passwords(week: &mut Week) {
    week.phones.chat(40, TEXT_BYTES, &mut week.random);
    change_password(week, &week.workers.mqtt.each_ref(), Sessions::Keep);
    change_password(week, &[&week.workers.events], Sessions::End);
    change_password(week, &[&week.workers.amqp], Sessions::End);
}

/// This changes nothing, so it is no cause for a disconnect or the end of a session.
pub fn set_same_passwords(week: &mut Week) {
    let phones = week.random.shuffled(week.phones.actors());
    for actor in phones.into_iter().take(8).chain([&week.workers.mqtt[0], &week.workers.amqp]) {
        change_user(week, &actor.username, &json!({"password": actor.secret()}));
    }
}

/// The Kafka worker uses the old token during the overlap, until it is started again.
pub fn rotate_tokens(week: &mut Week) {
    let token = random_token();
    week.site.write_secret("api-token", &token);
    week.site.write_secret("repl-token", &random_token());
    for node in week.site.ids() {
        let rest = &mut week.site.node_mut(node).rest;
        rest.token.clone_from(&token);
        let status = rest.get("/api/v1/cluster").status;
        if status != 200 {
            week.ledger.violations.add(Kind::CommandFailed, format!("node {node} gives the new token {status}"));
        }
    }
    week.workers.kafka.set_secret(&token);
    if week.workers.kafka.is_running() {
        week.workers.kafka.run();
    }
}

/// The operator looks at what users send, and acknowledges nothing. The undeclared group ends with those letters.
pub fn watch_topic(week: &mut Week) {
    let group = "debug/chatsync/+";
    let mut watcher = jobs::connect(week, "watcher");
    watcher.auto_ack = false;
    jobs::watch(week, &mut watcher, group);
    watcher.cut();
    week.expect_troubles(&[Row::new("discarded", "group", group)]);
}

/// A new feature of the app gets its topic, and the sender's quota changes.
pub fn reload(week: &mut Week) {
    let feature = format!("feature-{}", week.random.below(u64::MAX));
    let topics = Toml::from(["chatsync/{userid}", "chatsync", &feature]);
    let quota = 100 + week.random.below(100) as i64;
    week.site.set("acl.publish_topics", topics);
    week.site.set("limits.input_messages_per_user", quota);
    week.site.reload();
    for node in week.site.ids() {
        let check = ["acl", "check", &week.phones.regular[0].actor.username, "publish", &feature];
        week.expect(Kind::CommandFailed, || week.site.command(node, &check));
    }
}

pub fn back_up(week: &mut Week) {
    let node = week.random.pick(&week.site.nodes).id;
    for args in [&["backup", "week.backup"][..], &["restore", "--check", "week.backup"]] {
        if let Err(text) = week.site.command(node, args) {
            week.ledger.violations.add(Kind::CommandFailed, text);
        }
    }
}

/// Only the clients of the node that stops have a cause to be disconnected.
pub fn restart_in_turn(week: &mut Week) {
    for node in week.random.shuffled(week.site.ids()) {
        week.site.check_memory(node, &week.ledger);
        let shutdown = Cause::Shutdown(node);
        week.ledger.causes.begin(&shutdown);
        let exit = week.site.node_mut(node).sigterm();
        week.ledger.causes.end(&shutdown);
        if exit.code != Some(0) {
            week.ledger.violations.add(Kind::CommandFailed, format!("node {node} ended with {:?}", exit.code));
        }
        if let Some(other) = week.site.ids().find(|other| *other != node) {
            week.expect_row(other, &Row::new("node", "node", &node.to_string()));
        }
        week.site.node_mut(node).start_again();
        week.wait_for_clients();
    }
}

/// The clients have one login. They get the new password first, so that none can return with the old one.
pub fn change_password(week: &Week, clients: &[&Actor], sessions: Sessions) {
    let username = &clients[0].username;
    let password = random_token();
    let cause = Cause::NewPassword(username.clone());
    week.ledger.causes.begin(&cause);
    for client in clients {
        client.set_secret(&password);
        if sessions == Sessions::End {
            week.ledger.end_session(client.name());
        }
    }
    change_user(week, username, &json!({"password": password, "keep_sessions": sessions == Sessions::Keep}));
    week.ledger.causes.end(&cause);
    week.expect(Kind::Stuck, || match clients.iter().find(|client| client.uses_old_secret()) {
        Some(client) => Err(format!("{} has not returned with its new password", client.name())),
        None => Ok(()),
    });
}

fn fill_unread_queues(week: &Week) -> Reply<()> {
    let operator = &week.workers.operator;
    let mut client = Login::new(&operator.username, &operator.password).connect(week.site.nodes[0].amqp.unwrap())?;
    client.declare(&Queue::durable("latest").with("x-max-length", 2))?;
    client.fill("latest", &["first report", "second report", "third report"]);
    client.declare(&Queue::durable("failed"))?;
    let jobs = Queue::durable("jobs").with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "failed");
    client.declare(&jobs)?;
    client.fill("jobs", &["a job that fails"]);
    let job = client.get("jobs", false)?.expect("the job is confirmed");
    client.reject(job.tag, false);
    client.close();
    Ok(())
}

fn change_user(week: &Week, username: &str, change: &Value) {
    let response = week.site.any_node().rest.patch(&format!("/api/v1/users/{username}"), change);
    if !(200..300).contains(&response.status) {
        week.ledger.violations.add(Kind::CommandFailed, format!("a change of {username}: {}", response.text()));
    }
}
