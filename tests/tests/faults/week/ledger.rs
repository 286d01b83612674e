//! Records what the broker has acknowledged and what has arrived, and judges both.
//!
//! - Each of the backend's queues gets every letter that a phone has an acknowledgement for.
//! - A device gets every letter that was forwarded to its userid and no other, unless its loss is [revealed](device).
//! - With an [external](Backend::External) backend, that holds for every letter that a phone has an acknowledgement for.
//! - A connection or a session ends, and a message is refused, only for a [`Cause`] that a step has announced.
//!
//! Repeated letters and those out of order are counted, and break no rule.

mod causes;
mod device;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

pub use self::causes::Cause;
use self::causes::Causes;
use self::device::{Counts, Device};
use super::letters::{Backend, Draft, Letter};
use crate::violations::{Kind, Violations};

pub struct Ledger {
    pub violations: Violations,
    pub causes: Causes,
    book: Mutex<Book>,
}

/// The letters that must have arrived: the earlier ones, at the devices that are awake.
pub struct Scope {
    letters_end: usize,
    client_ids: Vec<String>,
}

#[derive(Default)]
struct Book {
    /// By id.
    letters: Vec<Arc<Letter>>,
    /// The letters without an acknowledgement, with the client ids of their senders.
    unsent: BTreeMap<usize, String>,
    /// The acknowledged letters that a backend has not finished with.
    owed: BTreeSet<(usize, Backend)>,
    handled: BTreeSet<(usize, Backend)>,
    /// By client id.
    devices: BTreeMap<String, Device>,
    client_ids_by_userid: BTreeMap<String, Vec<String>>,
    /// The client ids whose sessions must be present.
    sessions: BTreeSet<String>,
    drop_reasons: BTreeSet<String>,
}

impl Ledger {
    pub fn new() -> Self {
        Self { violations: Violations::new(), causes: Causes::default(), book: Mutex::default() }
    }

    pub fn add_device(&self, client_id: &str, userid: &str) {
        let mut book = self.book();
        book.devices.insert(client_id.into(), Device::default());
        book.client_ids_by_userid.entry(userid.into()).or_default().push(client_id.into());
    }

    /// Numbers a letter. `sender` is the client id of a phone, or `None` for the backend's own letter.
    pub fn write(&self, draft: Draft, sender: Option<&str>, is_traced: bool) -> Arc<Letter> {
        let mut book = self.book();
        let letter = Arc::new(Letter { id: book.letters.len(), draft, sender: sender.map(Into::into), is_traced });
        book.letters.push(letter.clone());
        book.unsent.extend(sender.map(|sender| (letter.id, sender.to_owned())));
        letter
    }

    /// Records that the broker has acknowledged a letter to its phone. A worker may have been faster.
    pub fn acknowledged(&self, letter: &Letter) {
        let book = &mut *self.book();
        book.unsent.remove(&letter.id);
        if letter.draft.via == Backend::External {
            return book.expect(letter, Instant::now());
        }
        let copies = Backend::ALL.map(|backend| (letter.id, backend));
        book.owed.extend(copies.into_iter().filter(|copy| !book.handled.contains(copy)));
    }

    /// Finds the letter that a client has got, and checks its bytes.
    pub fn identify(&self, client: &str, payload: &[u8]) -> Option<Arc<Letter>> {
        let letter = Letter::id_in(payload).and_then(|id| self.book().letters.get(id).cloned());
        let intact = letter.filter(|letter| letter.payload() == payload);
        if intact.is_none() {
            self.violations.add(Kind::Altered, format!("{client} got {} bytes that nobody sent", payload.len()));
        }
        intact
    }

    /// Records that the broker has acknowledged a letter to the backend, which began to publish it at `began`.
    pub fn forwarded(&self, letter: &Letter, began: Instant) {
        self.book().expect(letter, began);
    }

    /// Records that a backend has finished with a letter.
    pub fn handled(&self, letter: &Letter, backend: Backend) {
        let mut book = self.book();
        book.owed.remove(&(letter.id, backend));
        book.handled.insert((letter.id, backend));
    }

    pub fn received(&self, client_id: &str, letter: &Letter) {
        self.book().devices.get_mut(client_id).unwrap().receive(letter.id, letter.sender.as_deref());
    }

    pub fn has_received(&self, client_id: &str, letter: &Letter) -> bool {
        self.book().devices[client_id].has_received(letter.id)
    }

    /// Records a login that began at `began`, once the client has its subscriptions.
    pub fn connected(&self, client_id: &str, began: Instant, is_session_present: bool) {
        let mut book = self.book();
        let was_kept = !book.sessions.insert(client_id.into());
        if was_kept && !is_session_present {
            self.violations.add(Kind::SessionLost, format!("{client_id} got no Session Present"));
        }
        if let Some(device) = book.devices.get_mut(client_id) {
            device.connect(began, is_session_present);
        }
    }

    /// Announces that the operator ends a session.
    pub fn end_session(&self, client_id: &str) {
        self.book().sessions.remove(client_id);
    }

    pub fn has_session(&self, client_id: &str) -> bool {
        self.book().sessions.contains(client_id)
    }

    pub fn dropped_event(&self, client_id: &str, reason: &str) {
        let mut book = self.book();
        book.drop_reasons.insert(reason.into());
        match book.devices.get_mut(client_id) {
            Some(device) => device.note_dropped_event(),
            None => self.violations.add(Kind::LostForBackend, format!("{client_id} has dropped a message: {reason}")),
        }
    }

    /// Whether any dropped event has had this reason.
    pub fn has_dropped(&self, reason: &str) -> bool {
        self.book().drop_reasons.contains(reason)
    }

    /// The number of letters that wait in the phones, or for this backend.
    pub fn waiting_for(&self, backend: Backend, scope: &Scope) -> usize {
        let book = self.book();
        book.unsent_in(scope).count() + book.owed_in(scope).filter(|(_, owner)| *owner == backend).count()
    }

    pub fn scope(&self, client_ids: Vec<String>) -> Scope {
        Scope { letters_end: self.book().letters.len(), client_ids }
    }

    pub fn is_balanced(&self, scope: &Scope) -> bool {
        let book = self.book();
        book.unsent_in(scope).next().is_none()
            && book.owed_in(scope).next().is_none()
            && book.missing_in(scope).next().is_none()
    }

    /// Reports each letter that has not arrived, and stops waiting for it.
    pub fn write_off(&self, scope: &Scope) {
        let mut book = self.book();
        for id in book.unsent_in(scope).collect::<Vec<_>>() {
            let sender = book.unsent.remove(&id).unwrap();
            self.violations.add(Kind::Stuck, format!("{sender} gets no acknowledgement for letter {id}"));
        }
        for (id, backend) in book.owed_in(scope).collect::<Vec<_>>() {
            book.owed.remove(&(id, backend));
            self.violations.add(Kind::LostForBackend, format!("the {backend:?} workers lack letter {id}"));
        }
        for (client_id, id) in book.missing_in(scope).collect::<Vec<_>>() {
            book.devices.get_mut(client_id).unwrap().write_off(id);
            let bytes = book.letters[id].draft.bytes;
            self.violations.add(Kind::LostSilently, format!("{client_id} lacks letter {id} of {bytes} bytes"));
        }
    }

    pub fn summary(&self) -> String {
        let book = self.book();
        let counts: Vec<_> = book.devices.values().map(Device::counts).collect();
        let sum = |count: fn(&Counts) -> usize| counts.iter().map(count).sum::<usize>();
        format!(
            "{} letters, {} deliveries to devices, {} revealed losses; {} lost, {} repeated, {} out of order",
            book.letters.len(),
            sum(|device| device.received),
            sum(|device| device.revealed),
            sum(|device| device.lost),
            sum(|device| device.repeated),
            sum(|device| device.out_of_order),
        )
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap()
    }
}

impl Book {
    /// Makes each device of the recipients wait for a letter.
    fn expect(&mut self, letter: &Letter, published: Instant) {
        for client_id in letter.draft.to.userids().iter().flat_map(|userid| &self.client_ids_by_userid[userid]) {
            self.devices.get_mut(client_id).unwrap().expect(letter.id, published);
        }
    }

    fn unsent_in(&self, scope: &Scope) -> impl Iterator<Item = usize> {
        let earlier = self.unsent.range(..scope.letters_end);
        earlier.filter(|(_, sender)| scope.client_ids.contains(sender)).map(|(id, _)| *id)
    }

    fn owed_in(&self, scope: &Scope) -> impl Iterator<Item = (usize, Backend)> {
        self.owed.iter().copied().filter(|(id, _)| *id < scope.letters_end)
    }

    fn missing_in<'a>(&self, scope: &'a Scope) -> impl Iterator<Item = (&'a str, usize)> {
        scope.client_ids.iter().flat_map(move |client_id| {
            self.devices[client_id].missing(scope.letters_end).map(move |id| (client_id.as_str(), id))
        })
    }
}
