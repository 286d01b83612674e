//! A few texts each second, so that every step happens under traffic.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ciqadamq_tests::Random;

use super::ledger::Ledger;
use super::letters::{Backend, TEXT_BYTES};
use super::phones::Phones;

const PACE: Duration = Duration::from_millis(250);
/// The chatter pauses at this backlog. On a busy machine, it would otherwise hold up the steps and fill the AMQP queue.
const WAITING_MAX: usize = 2;

/// The default is silent. Dropping the value ends the chatter too.
#[derive(Default)]
pub struct Chatter(Option<(Sender<()>, JoinHandle<()>)>);

impl Chatter {
    pub fn start(phones: Arc<Phones>, ledger: Arc<Ledger>, mut random: Random) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
                let scope = ledger.scope(phones.awake_ids());
                if ledger.waiting_for(Backend::Amqp, &scope) < WAITING_MAX {
                    phones.chat(1, TEXT_BYTES, &mut random);
                }
            }
        });
        Self(Some((stop, thread)))
    }

    pub fn stop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            thread.join().expect("the chatter has failed");
        }
    }
}
