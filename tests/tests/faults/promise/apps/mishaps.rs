//! The faults that strike a device at a random moment of a chat, beside the step's own fault.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use ciqadamq_tests::{Random, Signal};

use super::app::{App, Form, Order};
use super::ledger::{Fault, Ledger};
use super::relay::Direction;

const PER_CHAT: usize = 2;
/// A mishap begins within this time of its chat.
const DELAY_MAX_MS: u64 = 400;
const SLEEP_MAX_MS: u64 = 1500;
/// About the size of a burst on the wire.
const BYTES_BEFORE_CUT_MAX: u64 = 500;

#[derive(Clone, Copy)]
enum Mishap {
    Kill(Form),
    Reload(Form),
    Pause,
    Freeze,
    FailingHandler,
    Cut(Direction),
    ChangedNetwork,
}

const ALL: [Mishap; 11] = [
    Mishap::Kill(Form::Phone),
    Mishap::Kill(Form::Phone),
    Mishap::Kill(Form::Tab),
    Mishap::Reload(Form::Phone),
    Mishap::Reload(Form::Tab),
    Mishap::Pause,
    Mishap::Freeze,
    Mishap::FailingHandler,
    Mishap::Cut(Direction::ToNode),
    Mishap::Cut(Direction::ToDevice),
    Mishap::ChangedNetwork,
];

pub struct Mishaps {
    /// The rest of a shuffled [`ALL`], so that each kind has its turn.
    next: Vec<Mishap>,
    /// Each has the name of its device. A device has one at a time.
    running: Vec<(String, JoinHandle<()>)>,
    ledger: Arc<Ledger>,
}

impl Mishaps {
    pub fn new(ledger: Arc<Ledger>) -> Self {
        Self { next: Vec::new(), running: Vec::new(), ledger }
    }

    pub fn start(&mut self, apps: &[Arc<App>], random: &mut Random) {
        for _ in 0..PER_CHAT {
            if self.next.is_empty() {
                self.next = random.shuffled(ALL);
            }
            let mishap = self.next.remove(0);
            let candidates: Vec<_> = apps.iter().filter(|app| mishap.fits(app)).cloned().collect();
            let app = Arc::clone(random.pick(&candidates));
            let name = app.name.clone();
            let earlier = self.running.extract_if(.., |(other, _)| *other == name).next();
            let ledger = self.ledger.clone();
            let mut random = random.fork();
            let thread = thread::spawn(move || {
                earlier.into_iter().for_each(join);
                thread::sleep(random.millis(0, DELAY_MAX_MS));
                mishap.strike(&app, &ledger, &mut random);
            });
            self.running.push((name, thread));
        }
    }

    pub fn wait_until_over(&mut self) {
        self.running.drain(..).for_each(join);
    }
}

impl Drop for Mishaps {
    fn drop(&mut self) {
        // A failed run has reported its cause already.
        self.running.drain(..).for_each(|(_, thread)| drop(thread.join()));
    }
}

fn join((name, thread): (String, JoinHandle<()>)) {
    assert!(thread.join().is_ok(), "a mishap of {name} has failed");
}

impl Mishap {
    fn fits(self, app: &App) -> bool {
        match self {
            Self::Kill(form) | Self::Reload(form) => app.form == form,
            Self::Cut(_) | Self::ChangedNetwork => app.relay.is_some(),
            Self::Pause | Self::Freeze | Self::FailingHandler => true,
        }
    }

    /// The ledger counts the other faults when a device's calls or a relay show them.
    fn strike(self, app: &App, ledger: &Ledger, random: &mut Random) {
        match self {
            Self::Kill(_) => {
                app.kill_and_start();
                ledger.count(Fault::Kill);
            }
            Self::Reload(_) => app.order(Order::Reload),
            Self::Pause => {
                app.order(Order::Pause);
                thread::sleep(random.millis(0, SLEEP_MAX_MS));
                app.order(Order::Resume);
            }
            Self::Freeze => {
                app.signal(Signal::Stop);
                thread::sleep(random.millis(0, SLEEP_MAX_MS));
                app.signal(Signal::Continue);
                ledger.count(Fault::Freeze);
            }
            Self::FailingHandler => app.order(Order::Fail(1 + random.below(2))),
            Self::Cut(direction) => {
                let bytes = 1 + random.below(BYTES_BEFORE_CUT_MAX) as usize;
                app.relay.as_ref().unwrap().cut_after(direction, bytes);
            }
            Self::ChangedNetwork => {
                app.relay.as_ref().unwrap().change_network();
                // An app calls `resume` when the system reports the new network. A text may find the dead link first.
                thread::sleep(random.millis(0, SLEEP_MAX_MS));
                app.order(Order::Resume);
                ledger.count(Fault::ChangedNetwork);
            }
        }
    }
}
