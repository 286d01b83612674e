//! The steps that bring a device into a certain situation, and make it fail there.

use std::thread;

use ciqadamq_tests::Signal;

use super::Example;
use crate::promise::apps::app::{App, Form, OUTBOX_LIMIT, Order, Transport};
use crate::promise::apps::ledger::Fault;
use crate::promise::apps::relay::Direction;
use crate::promise::steps::{chat, chat_for_a_moment, chat_undisturbed, wait_until};
use crate::promise::{Devices as _, Run, userids};
use crate::violations::Kind;

/// More letters than the client's Receive Maximum.
const BACKLOG: usize = 120;
const PURGED_LETTERS: usize = 10;
/// Such a letter fills three TLS records, which have 16 kB each.
const PADDING_BYTES: usize = 45_000;

/// The first kill falls between a letter's storing and its acknowledgement, and the second anywhere.
pub fn kill_in_backlog(run: &mut Run<Example>) {
    let phone = run.devices.choose(&mut run.random, is_phone);
    queue_letters(run, &phone, BACKLOG);
    phone.order(Order::Die(1 + run.random.below(BACKLOG as u64 / 2)));
    phone.order(Order::Resume);
    wait_until(run, "the phone is killed", || !phone.is_running());
    let missing = run.devices.ledger.missing(&phone.name);
    run.violations.say(&format!("  {} is killed before {missing} letters", phone.name));
    if missing > 0 {
        run.devices.ledger.count(Fault::KillInBacklog);
    }
    phone.kill_and_start();
    run.devices.wait_until_obeyed();
    run.devices.ledger.await_connection(&phone.name);
    kill_soon(run, &phone);
}

/// `send` rejects the last letters. The next process is killed too, while it sends the outbox.
pub fn kill_with_full_outbox(run: &mut Run<Example>) {
    let users = run.random.shuffled(userids());
    let sender = &users[0];
    let recipient = &users[1];
    let app = run.devices.writer_of(sender);
    app.order(Order::Pause);
    for _ in 0..OUTBOX_LIMIT + 3 {
        run.devices.write(sender, vec![recipient.clone()], 1);
    }
    run.devices.wait_until_obeyed();
    if run.devices.ledger.outbox_len(&app.name) == OUTBOX_LIMIT {
        run.devices.ledger.count(Fault::KillWithFullOutbox);
    }
    app.kill_and_start();
    wait_until(run, "the outbox shrinks", || run.devices.ledger.outbox_len(&app.name) < OUTBOX_LIMIT);
    kill_soon(run, &app);
}

/// Each cut comes after a whole TLS record, so the node and then the recipient have read a part of the packet.
pub fn cut_long_letter(run: &mut Run<Example>) {
    let sender = run.devices.choose(&mut run.random, |app| app.relay.is_some());
    let recipient = run.devices.choose(&mut run.random, |app| app.relay.is_some() && app.name != sender.name);
    let mut cuts = Vec::new();
    for (app, direction) in [(&sender, Direction::ToNode), (&recipient, Direction::ToDevice)] {
        let relay = app.relay.as_ref().unwrap();
        relay.cut_after(direction, 25_000 + run.random.below(15_000) as usize);
        cuts.push((relay, relay.cuts().len()));
    }
    let body = run.devices.ledger.write(sender.userid, vec![recipient.userid.into()], PADDING_BYTES);
    sender.order(Order::Send(&body));
    chat_undisturbed(run);
    wait_until(run, "both cuts happen", || cuts.iter().all(|(relay, before)| relay.cuts().len() > *before));
}

/// The phone is killed while it waits for the history, so its next process must ask again.
pub fn purge(run: &mut Run<Example>) {
    let phone = run.devices.choose(&mut run.random, is_phone);
    let ledger = run.devices.ledger.clone();
    let recovered_before = ledger.recovered(&phone.name);
    queue_letters(run, &phone, PURGED_LETTERS);
    let response = run.cluster[1].rest.delete(&format!("/api/v1/sessions/{}/messages", phone.name));
    assert_eq!(response.status, 200, "{}", response.text());
    ledger.expect_gap(&phone.name);

    run.backend.signal(Signal::Stop);
    phone.order(Order::Resume);
    wait_until(run, "the phone reloads its history", || ledger.is_reloading_history(&phone.name));
    phone.kill_and_start();
    ledger.count(Fault::KillInReloadOfHistory);
    run.backend.signal(Signal::Continue);
    run.settle();
    if ledger.recovered(&phone.name) >= recovered_before + PURGED_LETTERS {
        ledger.count(Fault::Gap);
    }
    // The client stores the epoch before these letters, so that a later kill is no cause for another reload.
    chat_undisturbed(run);
}

/// The late CONNECT takes the session over from the phone's next connection, which must not stop the client.
pub fn delay_connects(run: &mut Run<Example>) {
    let ways_to_give_up: [fn(&App); 3] = [reconnect, |phone| phone.order(Order::Reload), App::kill_and_start];
    for give_up in run.random.shuffled(ways_to_give_up) {
        delay_connect(run, give_up);
        run.settle();
    }
}

/// All return at once, with letters to send. A device gets its epoch before the letters of the last chat.
pub fn reconnect_all(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    run.devices.wait_until_obeyed();
    run.devices.all.iter().for_each(|app| app.order(Order::Pause));
    chat_undisturbed(run);
    run.devices.wait_until_obeyed();
    run.devices.all.iter().for_each(|app| app.order(Order::Resume));
    run.settle();
    chat(run);
}

fn delay_connect(run: &mut Run<Example>, give_up: fn(&App)) {
    let fits = |app: &App| is_phone(app) && app.relay.is_some() && app.transport == Transport::Tls;
    let phone = run.devices.choose(&mut run.random, fits);
    let relay = phone.relay.as_ref().unwrap();
    let ledger = run.devices.ledger.clone();
    pause(run, &phone);
    relay.hold_next_connect();
    phone.order(Order::Resume);
    wait_until(run, "the relay holds a CONNECT", || relay.holds_connect());
    give_up(&phone);
    run.devices.wait_until_obeyed();
    ledger.await_connection(&phone.name);

    let before = ledger.count_of(Fault::LateConnect);
    match relay.release_connect() {
        Ok(_open) => wait_until(run, "the client survives a takeover", || ledger.count_of(Fault::LateConnect) > before),
        Err(error) => run.violations.add(Kind::Stuck, format!("the node has not got the late CONNECT: {error}")),
    }
    // The client must connect again to send this.
    run.devices.write(phone.userid, vec![userids().remove(0)], 1);
}

/// Pauses the phone, and returns when its session has these letters of the other users.
pub fn queue_letters(run: &mut Run<Example>, phone: &App, count: usize) {
    pause(run, phone);
    let senders: Vec<_> = userids().into_iter().filter(|userid| userid != phone.userid).collect();
    for sender in senders.iter().cycle().take(count) {
        run.devices.write(sender, vec![phone.userid.into()], 1);
    }
    // A sender's last letter goes to another user, which shows that the earlier ones are queued.
    for (sender, recipient) in senders.iter().zip(senders.iter().cycle().skip(1)) {
        run.devices.write(sender, vec![recipient.clone()], 1);
    }
    run.settle();
}

fn pause(run: &mut Run<Example>, app: &App) {
    app.order(Order::Pause);
    run.devices.wait_until_obeyed();
}

fn kill_soon(run: &mut Run<Example>, app: &App) {
    thread::sleep(run.random.millis(0, 200));
    app.kill_and_start();
    run.devices.ledger.count(Fault::Kill);
}

pub fn reconnect(app: &App) {
    app.order(Order::Pause);
    app.order(Order::Resume);
}

pub fn is_phone(app: &App) -> bool {
    app.form == Form::Phone
}
