//! Compares what the devices get with what the phones have written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use ciqadamq_tests::mqtt::Value;
use ciqadamq_tests::{Message, happens_within};

use super::letter::{Flaw, Letter};
use crate::actor::{Disconnect, Judge};
use crate::violations::{Kind, Violations};

pub struct Ledger {
    pub violations: Arc<Violations>,
    /// A plain group gives one sender's letters to several workers, which can change their order.
    expects_order: bool,
    books: Mutex<Books>,
}

#[derive(Default)]
struct Books {
    /// By number.
    letters: Vec<Letter>,
    /// The bad letters that may still hold up their senders' later ones.
    bad: BTreeSet<Letter>,
    /// By client id.
    devices: BTreeMap<String, Device>,
    disconnects: usize,
}

#[derive(Default)]
struct Device {
    userid: String,
    due: BTreeSet<usize>,
    got: BTreeSet<usize>,
    /// The highest number from each sender.
    latest: BTreeMap<String, usize>,
    /// Each value that has differed from the one before.
    epochs: Vec<String>,
    overflows: usize,
}

impl Ledger {
    pub fn new(violations: Arc<Violations>, expects_order: bool) -> Self {
        Self { violations, expects_order, books: Mutex::default() }
    }

    pub fn enrol(&self, client_id: &str, userid: &str) {
        self.books().devices.insert(client_id.into(), Device { userid: userid.into(), ..Device::default() });
    }

    /// A good letter is due at once, because its phone sends it until the broker takes it.
    pub fn write(&self, sender: &str, to: Vec<String>, flaw: Option<Flaw>) -> Letter {
        let mut books = self.books();
        let letter = Letter { number: books.letters.len(), sender: sender.into(), to, flaw };
        books.letters.push(letter.clone());
        if flaw.is_some() {
            books.bad.insert(letter.clone());
            return letter;
        }
        for device in books.devices.values_mut().filter(|device| letter.to.contains(&device.userid)) {
            device.due.insert(letter.number);
        }
        letter
    }

    pub fn received(&self, client_id: &str, message: &Message) {
        let mut books = self.books();
        let text = format!("{client_id} got `{}` on {}", message.text(), message.topic);
        let known = Letter::parse(&message.text()).filter(|letter| books.letters.get(letter.number) == Some(letter));
        let Some(letter) = known.filter(|_| !has_private_property(message)) else {
            return self.violations.add(Kind::Altered, format!("{text} with {:?}", message.properties));
        };
        let device = books.device(client_id);
        if !letter.to.contains(&device.userid) || message.topic != letter.topic_of(&device.userid) {
            return self.violations.add(Kind::Misdelivered, text);
        }
        device.due.remove(&letter.number);
        let latest = device.latest.entry(letter.sender).or_default();
        if !device.got.insert(letter.number) {
            self.violations.add(Kind::Repeated, text);
        } else if self.expects_order && letter.number < *latest {
            self.violations.add(Kind::Reordered, format!("{text} after letter {latest}"));
        }
        *latest = letter.number.max(*latest);
    }

    /// Checks the epoch that a device has got. It must have had one more value than overflows, and none twice.
    pub fn received_epoch(&self, client_id: &str, epoch: String) {
        let mut books = self.books();
        let Device { epochs, overflows, .. } = books.device(client_id);
        epochs.push(epoch);
        epochs.dedup();
        let is_reused = epochs.iter().collect::<BTreeSet<_>>().len() < epochs.len();
        if is_reused || epochs.len() != *overflows + 1 {
            self.violations.add(Kind::WrongEpoch, format!("{client_id} has had {epochs:?} with {overflows} overflows"));
        }
    }

    /// Announces that the queue of a sleeping device will overflow. It may lose the letters that are due now.
    pub fn expect_overflow(&self, client_id: &str) {
        let mut books = self.books();
        let device = books.device(client_id);
        device.overflows += 1;
        device.due.clear();
    }

    /// The number of different letters that a device has got.
    pub fn count_of(&self, client_id: &str) -> usize {
        self.books().device(client_id).got.len()
    }

    /// The number of different letters, summed over the devices.
    pub fn deliveries(&self) -> usize {
        self.books().devices.values().map(|device| device.got.len()).sum()
    }

    pub fn is_held_up(&self, sender: &str) -> bool {
        self.books().bad.iter().any(|bad| bad.sender == sender)
    }

    /// Returns the bad letters. From now on, the letters behind them must arrive.
    pub fn take_bad(&self) -> BTreeSet<Letter> {
        std::mem::take(&mut self.books().bad)
    }

    /// Waits until these devices lack no letter. Each one that does not come is a violation, once.
    pub fn balance(&self, client_ids: &[&str]) {
        happens_within(self.violations.patience(), || client_ids.iter().all(|id| self.books().missing(id).is_empty()));
        let mut books = self.books();
        for client_id in client_ids {
            for number in books.missing(client_id) {
                books.device(client_id).due.remove(&number);
                self.violations.add(Kind::LostSilently, format!("{client_id} lacks `{}`", books.letters[number]));
            }
        }
    }

    pub fn summary(&self) -> String {
        let deliveries = self.deliveries();
        let Books { letters, disconnects, .. } = &*self.books();
        let bad = letters.iter().filter(|letter| letter.flaw.is_some()).count();
        format!("{} letters, {bad} of them bad, {deliveries} deliveries, {disconnects} lost connections", letters.len())
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }
}

/// The promise holds however often a client loses its connection.
impl Judge for Ledger {
    fn disconnected(&self, _: &Disconnect<'_>) {
        self.books().disconnects += 1;
    }
}

impl Books {
    fn device(&mut self, client_id: &str) -> &mut Device {
        self.devices.get_mut(client_id).expect("the device is enrolled")
    }

    fn missing(&self, client_id: &str) -> Vec<usize> {
        let is_held_up =
            |letter: &Letter| self.bad.iter().any(|bad| bad.sender == letter.sender && bad.number < letter.number);
        self.devices[client_id].due.iter().copied().filter(|number| !is_held_up(&self.letters[*number])).collect()
    }
}

/// The broker must deliver neither the key nor the list of userids.
fn has_private_property(message: &Message) -> bool {
    message.properties.0.iter().any(|(_, value)| matches!(value, Value::Pair(..)))
}
