//! The devices of the run with MQTT workers.

use std::sync::Arc;

use ciqadamq_tests::{Account, Cluster, Random, Version};

use super::ledger::Ledger;
use super::phone::Phone;
use super::workers::Reading;
use super::{Devices, nodes, userids};
use crate::violations::Kind;

pub struct Phones {
    /// One for each user.
    pub phones: Vec<Phone>,
    /// The second device of the first phone's user.
    pub tablet: Phone,
    pub ledger: Arc<Ledger>,
}

impl Phones {
    pub fn start(cluster: &Cluster, reading: Reading, ledger: Arc<Ledger>, random: &mut Random) -> Self {
        let nodes = nodes(cluster);
        let accounts: Vec<_> = userids().iter().map(|userid| cluster[1].user(userid)).collect();
        let mut device = |account: &Account, name| {
            let version = *random.pick(&Version::COMMON);
            Phone::start(account, name, reading.topic_of(&account.userid), version, &nodes, &ledger, random.fork())
        };
        let phones = accounts.iter().map(|account| device(account, "phone")).collect();
        let tablet = device(&accounts[0], "tablet");
        Self { phones, tablet, ledger }
    }

    pub fn all(&self) -> impl Iterator<Item = &Phone> {
        self.phones.iter().chain([&self.tablet])
    }

    /// Waits until all devices have followed their latest orders.
    pub fn wait_until_obeyed(&self) {
        self.ledger.violations.expect(Kind::Stuck, || match self.all().find(|phone| !phone.actor.has_obeyed()) {
            Some(late) => Err(format!("{} cannot connect", late.actor.name())),
            None => Ok(()),
        });
    }

    /// Waits until the devices that are awake have all letters, other than those behind a bad one.
    pub fn balance(&self) {
        self.wait_until_obeyed();
        let awake = self.all().filter(|phone| phone.actor.is_running());
        self.ledger.balance(&awake.map(|phone| phone.actor.name()).collect::<Vec<_>>());
    }
}

impl Devices for Phones {
    fn write(&self, sender: &str, to: Vec<String>, times: usize) {
        let phone = self.phones.iter().find(|phone| phone.userid == sender).expect("each user has a phone");
        let letter = self.ledger.write(sender, to, None);
        (0..times).for_each(|_| phone.send(&letter));
    }

    fn is_held_up(&self, sender: &str) -> bool {
        self.ledger.is_held_up(sender)
    }

    fn deliveries(&self) -> usize {
        self.ledger.deliveries()
    }

    fn settle(&mut self) {
        self.balance();
    }

    fn conclude(&self) -> String {
        self.ledger.summary()
    }
}
