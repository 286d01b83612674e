//! The store fills with messages for phones that do not return.

use std::time::Instant;

use ciqadamq_tests::Version;
use ciqadamq_tests::mqtt::Publish;

use crate::week::Week;
use crate::week::letters::{Address, Backend, Draft, TEXT_BYTES};
use crate::week::site::STORE_MESSAGES;
use crate::week::status::Row;
use crate::week::violations::Kind;

const BATCH: usize = 300;
const USAGE: &str = "ciqadamq_session_store_usage_ratio";

/// The backend sends reminders to the lost phones, which fills the store much faster than the chat would.
pub fn fill(week: &mut Week) {
    rows().iter().for_each(|row| week.status.begin(row));
    let node = week.site.node(week.random.pick(&week.site.nodes).id);
    let (mut backend, _) = node.connect_when_available(&week.workers.operator.connect(Version::V5, "reminders"));
    let room = (1.0 - node.rest.metric(USAGE, &[])).max(0.0) * STORE_MESSAGES as f64;
    let recipients: Vec<_> = week.phones.lost.iter().cycle().take(room as usize + BATCH).collect();
    for batch in recipients.chunks(BATCH) {
        let mut letters = Vec::new();
        for phone in batch {
            let to = Address::Person(phone.userid.clone());
            let draft = Draft { to, bytes: TEXT_BYTES, via: Backend::Mqtt, own_list: None };
            letters.push(week.ledger.write(draft, None, false));
        }
        let began = Instant::now();
        backend.publish_burst(letters.iter().map(|letter| Publish::new(letter.draft.to.topic(), letter.payload(), 1)));
        letters.iter().for_each(|letter| week.ledger.forwarded(letter, began));
    }
    backend.disconnect();
    week.expect(Kind::Stuck, || {
        if week.ledger.has_dropped("store_full") { Ok(()) } else { Err("no dropped event says `store_full`".into()) }
    });
    week.expect_row(1, &rows()[0]);
}

/// The operator follows the remedy, and ends the sessions of most lost phones. All phones then connect once more, so that
/// the ledger can judge every letter of the week.
pub fn clear(week: &mut Week) {
    week.chatter.stop();
    for phone in &week.phones.lost[week.phones.lost.len() / 3..] {
        let response = week.site.any_node().rest.delete(&format!("/api/v1/sessions/{}", phone.actor.name()));
        if response.status == 204 {
            week.ledger.end_session(phone.actor.name());
        } else {
            week.ledger.violations.add(Kind::SessionLost, format!("a kick: {} {}", response.status, response.text()));
        }
    }
    rows().iter().for_each(|row| week.status.end(row));
    week.phones.actors().filter(|actor| !actor.is_running()).for_each(|actor| actor.run());
}

fn rows() -> [Row; 2] {
    [Row::new("near_limit", "store", ""), Row::new("discarded", "store", "")]
}
