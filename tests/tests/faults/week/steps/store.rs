//! The store fills with messages for phones that do not return. `configs/chat.toml` expects that, so it is no problem.

use super::{jobs, operator, start_chatter};
use crate::violations::Kind;
use crate::week::Week;
use crate::week::letters::Address;
use crate::week::phones::Phone;
use crate::week::site::STORE_MESSAGES;

/// The store gets this many more reminders than it has room for, so that each lost phone loses one.
const EXCESS: usize = 90;
/// If each member's copy counted as a message, an archive of so many would take over half of the store.
const ROOM_LETTERS: usize = 60;
const USAGE: &str = "ciqadamq_session_store_usage_ratio";

/// The backend sends reminders to the lost phones.
pub fn fill(week: &mut Week) {
    let room = (1.0 - week.site.any_node().rest.metric(USAGE, &[])).max(0.0) * STORE_MESSAGES as f64;
    let recipients = week.phones.lost.iter().cycle().take(room as usize + EXCESS);
    let reminders: Vec<_> = recipients.map(|phone| Address::Person(phone.userid.clone())).collect();
    jobs::send(week, &reminders);
    week.expect(Kind::Stuck, || {
        if week.ledger.has_dropped("store_full") { Ok(()) } else { Err("no dropped event says `store_full`".into()) }
    });
}

/// The room's new letters must displace its old ones, and not the private ones beside them.
pub fn fill_beside_room(week: &mut Week) {
    // Each private letter of the chatter would displace another.
    week.chatter.stop();
    week.settle();
    fill(week);
    let before = private_letters(week, &week.phones.lost);
    jobs::send(week, &letters_for_lost_room(week));
    let displaced = before.saturating_sub(private_letters(week, &week.phones.lost));
    // The lost phones' private letters fill the store, so they give way to a newer one outside the room.
    let sleepers = week.phones.regular.iter().filter(|phone| !phone.actor.is_running() && is_offline(week, phone));
    let keeps_newer_letter = private_letters(week, sleepers) > 0;
    // The room's first letters, and any dropped events that wait, find only private letters to displace.
    if displaced > ROOM_LETTERS / 2 && !keeps_newer_letter {
        let text = format!("{ROOM_LETTERS} letters for a room have displaced {displaced} private ones");
        week.ledger.violations.add(Kind::DroppedOutOfTurn, text);
    }
    start_chatter(week);
}

/// The addresses of many letters for a room of all lost phones.
pub fn letters_for_lost_room(week: &Week) -> Vec<Address> {
    vec![Address::Room(week.phones.lost.iter().map(|phone| phone.userid.clone()).collect()); ROOM_LETTERS]
}

/// The operator ends the sessions of most lost phones. All phones then connect once more, so that the ledger can judge
/// every letter of the week.
pub fn clear(week: &mut Week) {
    week.chatter.stop();
    for phone in &week.phones.lost[week.phones.lost.len() / 3..] {
        operator::kick(week, phone.actor.name());
    }
    week.phones.actors().filter(|actor| !actor.is_running()).for_each(|actor| actor.run());
}

fn is_offline(week: &Week, phone: &Phone) -> bool {
    week.site.any_node().rest.session(phone.actor.name()).is_some_and(|session| session["online"] == false)
}

/// The number of private letters that wait for these phones.
fn private_letters<'a>(week: &Week, phones: impl IntoIterator<Item = &'a Phone>) -> usize {
    let mut count = 0;
    for phone in phones {
        let path = format!("/api/v1/sessions/{}/messages?limit=1000", phone.actor.name());
        let queue = week.site.any_node().rest.get(&path).json();
        let inbox = Address::Person(phone.userid.clone()).topic();
        match queue["messages"].as_array() {
            Some(messages) => count += messages.iter().filter(|message| message["topic"] == inbox).count(),
            None => week.ledger.violations.add(Kind::CommandFailed, format!("{path}: {queue}")),
        }
    }
    count
}
