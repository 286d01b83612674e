//! What the operator does, as the manual describes it.

use ciqadamq_tests::{Signal, Toml, Version, random_token};
use serde_json::{Value, json};

use crate::week::actor::Actor;
use crate::week::ledger::Cause;
use crate::week::letters::TEXT_BYTES;
use crate::week::status::Row;
use crate::week::violations::Kind;
use crate::week::{PATIENCE, Week};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sessions {
    Keep,
    End,
}

/// Some of the phones may be asleep.
pub fn change_user_passwords(week: &mut Week) {
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    let phones = week.random.shuffled(&week.phones.regular);
    for (phone, sessions) in phones.iter().zip([Sessions::Keep, Sessions::End].repeat(4)) {
        change_password(week, &[&phone.actor], sessions);
    }
}

/// The group would end with its members' sessions. The AMQP queue needs none.
pub fn change_backend_passwords(week: &mut Week) {
    week.phones.chat(40, TEXT_BYTES, &mut week.random);
    change_password(week, &week.workers.mqtt.each_ref(), Sessions::Keep);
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

/// The operator reads what users send for a moment, in a second group with a clean session.
pub fn watch_topic(week: &mut Week) {
    let node = week.site.node(week.random.pick(&week.site.nodes).id);
    let (mut watcher, _) = node.connect_when_available(&week.workers.operator.connect(Version::V5, "watcher"));
    watcher.subscribe(&["$share/debug/chatsync/+"]);
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    for _ in 0..10 {
        match watcher.message_within(PATIENCE) {
            Ok(message) => drop(week.ledger.identify("the watcher", &message.payload)),
            Err(event) => return week.ledger.violations.add(Kind::Stuck, format!("the watcher got {event:?}")),
        }
    }
    watcher.cut();
}

/// A new feature of the app gets its topic, and the sender's quota changes.
pub fn reload(week: &mut Week) {
    let feature = format!("feature-{}", week.random.below(u64::MAX));
    let topics = Toml::from(["chatsync/{userid}", "chatsync", &feature]);
    let quota = 100 + week.random.below(100) as i64;
    for node in week.site.ids() {
        let broker = week.site.node_mut(node);
        broker.set("acl.publish_topics", topics.clone());
        broker.set("limits.input_messages_per_user", quota);
        broker.signal(Signal::Hangup);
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
fn change_password(week: &Week, clients: &[&Actor], sessions: Sessions) {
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

fn change_user(week: &Week, username: &str, change: &Value) {
    let response = week.site.any_node().rest.patch(&format!("/api/v1/users/{username}"), change);
    if !(200..300).contains(&response.status) {
        week.ledger.violations.add(Kind::CommandFailed, format!("a change of {username}: {}", response.text()));
    }
}
