//! The rules for the client's calls to its app.
//!
//! - The handler's calls never overlap, and its first calls have each sender's order.
//! - A letter repeats only on a later connection. Otherwise the backend has published it twice.
//! - `onGap` is called when the session is new, the run has purged it or the nodes are on old disks, and at no other time.
//! - No letter is refused, and no client stops with `taken-over`, because the run gives no cause for either.

use std::collections::BTreeSet;

use serde_json::Value;

use super::letters::{Arrival, Arrivals};
use super::{Common, Fault};
use crate::promise::apps::app::Form;
use crate::violations::Kind;

const SESSION_TAKEN_OVER: u8 = 0x8e;

pub struct Calls {
    /// The number of the latest confirmation.
    pub confirmed: u64,
    /// The history counts for the letters below this number.
    pub excused_below: usize,
    /// The nodes are on old copies of their disks. A session that is newer than those is lost first, and gets a new
    /// epoch afterwards, so `onGap` may come more than once.
    pub is_rewound: bool,
    name: String,
    userid: String,
    form: Form,
    state: String,
    gap: Gap,
    is_handling: bool,
    first_calls: Arrivals,
    /// The letters of the current connection. The client asks for the credentials before each.
    on_connection: BTreeSet<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gap {
    None,
    /// The client must call `onGap`, and the history counts for all letters until then.
    NewSession,
    Purged,
    /// The client must repeat the call until it succeeds, also after a kill.
    Reloading,
}

impl Calls {
    pub fn new(name: &str, userid: &str, form: Form) -> Self {
        Self {
            confirmed: 0,
            excused_below: 0,
            is_rewound: false,
            name: name.into(),
            userid: userid.into(),
            form,
            state: String::new(),
            gap: Gap::NewSession,
            is_handling: false,
            first_calls: Arrivals::default(),
            on_connection: BTreeSet::new(),
        }
    }

    pub fn expect_gap(&mut self, letters_so_far: usize) {
        self.gap = Gap::Purged;
        self.excused_below = letters_so_far;
    }

    pub fn expect_new_session(&mut self) {
        self.gap = Gap::NewSession;
    }

    /// The nodes send letters again that the device may know only from the history.
    pub fn expect_rewind(&mut self, letters_so_far: usize) {
        self.expect_gap(letters_so_far);
        self.is_rewound = true;
        self.first_calls.restart_order();
    }

    pub fn is_paused(&self) -> bool {
        self.state == "paused"
    }

    pub fn is_reloading_history(&self) -> bool {
        self.gap == Gap::Reloading
    }

    pub fn check_connected(&self) -> Result<(), String> {
        if self.state == "connected" { Ok(()) } else { Err(format!("{} is {}", self.name, self.state)) }
    }

    pub fn check_gap_closed(&self) -> Result<(), String> {
        match self.gap {
            Gap::None => Ok(()),
            gap => Err(format!("{} has not reloaded its history: {gap:?}", self.name)),
        }
    }

    /// Takes a line of the file `calls`.
    pub fn add(&mut self, line: &Value, common: &mut Common) {
        match line["event"].as_str().unwrap() {
            "opened" => self.open(),
            "credentials" => self.on_connection.clear(),
            "state" => self.change_state(line["state"].as_str().unwrap(), common),
            "handling" => self.begin_handler(line, common),
            "handled" => self.is_handling = false,
            "failed" => {
                self.is_handling = false;
                common.count(Fault::FailingHandler);
            }
            "reloading" => self.begin_reload(line["at"].as_u64().unwrap(), common),
            "reloaded" => self.gap = Gap::None,
            "error" if line["reasonCode"] == SESSION_TAKEN_OVER => common.count(Fault::LateConnect),
            "error" | "pending" => {}
            "confirmed" => self.confirmed = line["number"].as_u64().unwrap(),
            outcome => self.note_outcome(outcome, line, common),
        }
    }

    /// A new client has started, after a kill or a reload.
    fn open(&mut self) {
        self.state = "connecting".into();
        self.is_handling = false;
        if self.form == Form::Tab {
            self.gap = Gap::NewSession;
        }
    }

    fn change_state(&mut self, state: &str, common: &mut Common) {
        self.state = state.into();
        match state {
            "paused" => common.count(Fault::Pause),
            "closed" if self.form == Form::Tab => common.count(Fault::ReloadWithNewSession),
            "closed" => common.count(Fault::Reload),
            "taken-over" => {
                let text =
                    format!("{} has stopped with `taken-over`, although nobody has taken its session", self.name);
                common.violations.add(Kind::Disconnected, text);
            }
            _ => {}
        }
    }

    fn begin_handler(&mut self, line: &Value, common: &mut Common) {
        let Common { letters, violations, .. } = common;
        if self.is_handling {
            violations.add(Kind::Overlapped, format!("{} has two handlers at once", self.name));
        }
        self.is_handling = true;
        // A tick has no text, and the storage's rules catch an unknown one.
        let Some(entry) = line["text"].as_str().and_then(|text| letters.find(text)) else { return };
        let got = format!("{} got `{}`", self.name, entry.letter);
        if let Some(topic) = line["topic"].as_str()
            && entry.topic_of(&self.userid).as_deref() != Some(topic)
        {
            violations.add(Kind::Misdelivered, format!("{got} on {topic}"));
        }
        if line["attempt"] == 1 && !self.on_connection.insert(entry.letter.number) {
            violations.add(Kind::Repeated, format!("{got} twice on one connection"));
        }
        match self.first_calls.add(&entry.letter) {
            Arrival::InOrder => entry.note_arrival(line["at"].as_u64().unwrap()),
            Arrival::Repeated => {}
            Arrival::After(later) => violations.add(Kind::Reordered, format!("{got} after letter {later}")),
        }
    }

    fn begin_reload(&mut self, time_ms: u64, common: &Common) {
        match self.gap {
            Gap::None if self.is_rewound => {}
            Gap::None => {
                common.violations.add(Kind::WrongEpoch, format!("{} has an `onGap` without a cause", self.name))
            }
            Gap::NewSession => self.excused_below = common.letters.len_at(time_ms),
            Gap::Purged | Gap::Reloading => {}
        }
        self.gap = Gap::Reloading;
    }

    fn note_outcome(&self, outcome: &str, line: &Value, common: &mut Common) {
        let is_outbox_full = line["code"] == "outbox-full";
        if matches!(outcome, "refused" | "rejected") && !is_outbox_full {
            common.violations.add(Kind::Refused, format!("{}: {:.200}", self.name, line.to_string()));
        }
        // An invalid message is no letter.
        let Some(entry) = line["text"].as_str().and_then(|text| common.letters.find(text)) else { return };
        match outcome {
            "resolved" => entry.is_resolved = true,
            "rejected" => entry.is_rejected = true,
            "sent" | "refused" => entry.is_settled = true,
            other => panic!("{} has noted the unknown event `{other}`", self.name),
        }
    }
}
