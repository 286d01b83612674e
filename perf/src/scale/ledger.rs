//! The workers of the backend, and the record of which messages they have heard of.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::mqtt::{ANSWER, Connection, Session};
use crate::scale::results::Results;
use crate::scale::site::Site;
use crate::transport::Transport;

const POLL: Duration = Duration::from_millis(20);

/// Which of the messages with the numbers from 0 have arrived.
pub struct Ledger {
    has_arrived: RefCell<Vec<bool>>,
    missing: Cell<usize>,
    repeated: Cell<usize>,
}

impl Ledger {
    pub fn new(messages: usize) -> Self {
        Self { has_arrived: RefCell::new(vec![false; messages]), missing: Cell::new(messages), repeated: Cell::new(0) }
    }

    /// Records a message by its number.
    pub fn add(&self, number: &str) -> anyhow::Result<()> {
        let mut all = self.has_arrived.borrow_mut();
        let entry = number.parse::<usize>().ok().and_then(|number| all.get_mut(number));
        if std::mem::replace(entry.with_context(|| format!("nobody has sent the message `{number}`"))?, true) {
            self.repeated.set(self.repeated.get() + 1);
        } else {
            self.missing.set(self.missing.get() - 1);
        }
        Ok(())
    }

    pub fn missing(&self) -> usize {
        self.missing.get()
    }

    pub fn repeated(&self) -> usize {
        self.repeated.get()
    }
}

/// Waits until nothing is missing, for as long as that number falls.
pub async fn wait_for_all(missing: impl Fn() -> usize, results: &Results) -> anyhow::Result<()> {
    let mut least = usize::MAX;
    let mut progressed = Instant::now();
    while least > 0 {
        tokio::time::sleep(POLL).await;
        if missing() < least {
            least = missing();
            progressed = Instant::now();
        }
        ensure!(progressed.elapsed() < ANSWER, "{least} acknowledged messages are lost");
        results.status(format!("{least} messages are missing"));
    }
    Ok(())
}

/// Starts a superuser's persistent session in a shared group of its name.
pub async fn join_group(site: &Site, name: &str, filter: &str) -> anyhow::Result<Connection> {
    let mut worker = resume_worker(site, name).await?;
    worker.subscribe(&format!("$share/{name}/{filter}"), 1).await?;
    Ok(worker)
}

/// Logs in at the third node.
pub async fn resume_worker(site: &Site, name: &str) -> anyhow::Result<Connection> {
    let login = Some(&site.backend);
    let worker = Connection::open_with(site.addr(2), Transport::Tcp, Session::Persistent, name, login).await;
    worker.with_context(|| format!("the worker `{name}` cannot log in"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_message_does_not_make_up_for_a_missing_one() {
        let ledger = Ledger::new(3);
        for number in ["0", "2", "2"] {
            ledger.add(number).unwrap();
        }
        assert_eq!((ledger.missing(), ledger.repeated()), (1, 1));
        assert!(ledger.add("3").is_err());
    }
}
