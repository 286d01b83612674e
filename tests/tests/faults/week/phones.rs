//! The users' phones. Each has a login of its own, a persistent session and a slow link.

mod app;

use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;

use ciqadamq_tests::{Account, Broker, Random, Version};

use self::app::App;
use super::ledger::Ledger;
use super::letters::{Address, Backend, Draft, Letter};
use super::site::Site;
use crate::actor::{Actor, Login};

/// A large picture for all of them takes more than the quarter of the memory limit that a node has for its buffers.
const REGULAR_PHONES: usize = 110;
/// So many of the regular phones are a person's second device.
const SECOND_DEVICES: usize = 10;
/// The store must fill before their queues do, and before any of those counts as large.
const LOST_PHONES: usize = 30;
const ROOM_MEMBERS: usize = 6;
/// One in so many phones speaks MQTT 3.1.1.
const OLD_APP_EVERY: usize = 5;
const REQUESTS_AT_ONCE: usize = 8;

pub struct Phones {
    pub regular: Vec<Phone>,
    /// These connect once, and then stay away for the whole week.
    pub lost: Vec<Phone>,
}

pub struct Phone {
    pub actor: Actor,
    pub userid: String,
    pub version: Version,
    outbox: Sender<Arc<Letter>>,
    ledger: Arc<Ledger>,
}

impl Phones {
    /// Creates the users. No phone connects yet.
    pub fn enrol(site: &Site, ledger: &Arc<Ledger>, random: &mut Random) -> Self {
        let accounts = create_users(site.any_node(), random);
        let mut phones = Self::with_accounts(accounts, site, ledger, random);
        phones.lost = phones.regular.split_off(REGULAR_PHONES);
        phones
    }

    /// Gives each account a regular phone.
    pub fn with_accounts(accounts: Vec<Account>, site: &Site, ledger: &Arc<Ledger>, random: &mut Random) -> Self {
        let mut regular = Vec::new();
        for (number, account) in accounts.into_iter().enumerate() {
            let version = if number.is_multiple_of(OLD_APP_EVERY) { Version::V311 } else { Version::V5 };
            regular.push(Phone::enrol(account, version, site, ledger, random));
        }
        Self { regular, lost: Vec::new() }
    }

    pub fn actors(&self) -> impl Iterator<Item = &Actor> {
        self.all().map(|phone| &phone.actor)
    }

    pub fn awake_ids(&self) -> Vec<String> {
        self.actors().filter(|actor| actor.is_running()).map(|actor| actor.name().into()).collect()
    }

    /// The regular phones that are awake, in a random order.
    pub fn awake(&self, random: &mut Random) -> Vec<&Phone> {
        random.shuffled(self.regular.iter().filter(|phone| phone.actor.is_running()))
    }

    /// The userids of a few people, whose phones may be asleep or lost.
    pub fn people(&self, count: usize, random: &mut Random) -> Vec<String> {
        random.shuffled(self.all()).iter().take(count).map(|phone| phone.userid.clone()).collect()
    }

    /// A letter for a person or a room, through any backend.
    pub fn draft(&self, bytes: usize, random: &mut Random) -> Draft {
        let mut people = self.people(ROOM_MEMBERS, random);
        let to = if random.below(4) == 0 { Address::Room(people) } else { Address::Person(people.remove(0)) };
        Draft { to, bytes, via: *random.pick(&Backend::ALL), own_list: None }
    }

    /// Lets phones that are awake send so many letters of this size.
    pub fn chat(&self, count: usize, bytes: usize, random: &mut Random) {
        for phone in self.awake(random).iter().cycle().take(count) {
            phone.send(self.draft(bytes, random));
        }
    }

    fn all(&self) -> impl Iterator<Item = &Phone> {
        self.regular.iter().chain(&self.lost)
    }
}

impl Phone {
    /// The app keeps the letter until the broker has acknowledged it.
    pub fn send(&self, draft: Draft) -> Arc<Letter> {
        let letter = self.ledger.write(draft, Some(self.actor.name()), self.version.is_v5());
        self.outbox.send(letter.clone()).expect("the phone's thread has failed");
        letter
    }

    fn enrol(account: Account, version: Version, site: &Site, ledger: &Arc<Ledger>, random: &mut Random) -> Self {
        let client_id = uuid(random);
        ledger.add_device(&client_id, &account.userid);
        let (outbox, letters) = mpsc::channel();
        let app = App::new(&account, &client_id, version, letters, ledger.clone());
        let login = Login { name: &client_id, username: &account.username, secret: &account.password };
        let actor = Actor::start(app, &login, &site.nodes, ledger.clone(), random.fork());
        Self { actor, userid: account.userid, version, outbox, ledger: ledger.clone() }
    }
}

/// Several requests run at once, because each waits for a commit.
fn create_users(node: &Broker, random: &mut Random) -> Vec<Account> {
    let mut names = Vec::<(String, String)>::new();
    for number in 0..REGULAR_PHONES + LOST_PHONES {
        let is_second_device = number < 2 * SECOND_DEVICES && number % 2 == 1;
        let userid = if is_second_device { names[number - 1].1.clone() } else { uuid(random) };
        names.push((uuid(random), userid));
    }
    let create = |(username, userid): &(String, String)| node.create(username, userid, false, false);
    thread::scope(|scope| {
        let parts = names.chunks(names.len().div_ceil(REQUESTS_AT_ONCE));
        let threads: Vec<_> =
            parts.map(|part| scope.spawn(move || part.iter().map(create).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn uuid(random: &mut Random) -> String {
    let group = |digits: usize| format!("{:0digits$x}", random.below(1 << (4 * digits)));
    [8, 4, 4, 4, 12].map(group).join("-")
}
