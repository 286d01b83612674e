//! A persistent session that must get every message of the jobs that was acknowledged.

use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Event;
use ciqadamq_tests::{Connect, Version};

use super::site::Site;

/// Each payload begins with an id of this length.
pub const ID_BYTES: usize = 32;
const SILENCE_MAX: Duration = Duration::from_secs(60);

pub struct Archive {
    login: Connect,
    acknowledged: Mutex<Vec<String>>,
    is_complete: AtomicBool,
}

/// A payload of this size, which JSON need not escape.
pub fn payload(id: &str, bytes: usize) -> String {
    format!("{id:<ID_BYTES$}{}", "x".repeat(bytes - ID_BYTES))
}

impl Archive {
    /// Leaves a session that subscribes to `bulk/#`.
    pub fn subscribe(site: &Site) -> Self {
        let login = site.root.connect(Version::V5, "archive").persistent(3600).keep_alive(0);
        let mut client = site.connect(0, &login);
        client.subscribe(&["bulk/#"]);
        client.disconnect();
        Self { login, acknowledged: Mutex::default(), is_complete: AtomicBool::new(false) }
    }

    pub fn expect(&self, ids: impl IntoIterator<Item = String>) {
        self.acknowledged.lock().unwrap().extend(ids);
    }

    /// Says that the jobs have ended.
    pub fn complete(&self) {
        self.is_complete.store(true, Ordering::SeqCst);
    }

    /// Reads until the jobs have ended and all their messages are here, and returns the number of those.
    pub fn read(&self, site: &Site) -> usize {
        let mut client = site.connect(0, &self.login);
        let mut received = HashSet::new();
        let mut last_progress = Instant::now();
        loop {
            match client.message_within(Duration::from_millis(200)) {
                Ok(message) => {
                    received.insert(String::from_utf8_lossy(&message.payload[..ID_BYTES]).trim_end().to_owned());
                    last_progress = Instant::now();
                }
                Err(Event::Timeout) if !self.is_complete.load(Ordering::SeqCst) => last_progress = Instant::now(),
                Err(Event::Timeout) => {
                    let acknowledged = self.acknowledged.lock().unwrap();
                    let Some(missing) = acknowledged.iter().find(|id| !received.contains(*id)) else {
                        return acknowledged.len();
                    };
                    assert!(last_progress.elapsed() < SILENCE_MAX, "message {missing} is lost");
                }
                Err(other) => panic!("the archive's connection has ended: {other:?}"),
            }
        }
    }
}
