//! Two users chat through the HTTP group, as on the recommended site.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Outcome, Version};
use serde_json::json;

use super::site::Site;

const PAUSE: Duration = Duration::from_millis(50);
const TEXT_WAIT: Duration = Duration::from_secs(60);

pub struct Chat {
    sender: Client,
    receiver: Client,
    /// The time of each text, from one phone to the other.
    waits: Vec<Duration>,
}

impl Chat {
    pub fn start(site: &Site) -> Self {
        let rest = site.node(0).rest.clone();
        site.app.respond(move |request| {
            let text = json!({"topic": "chat/bob/texts", "qos": 1, "payload": request.json["payload"]});
            Some(rest.try_call("POST", "/api/v1/publish", Some(&text)).map_or(502, |response| response.status))
        });
        let phone = |number, userid| {
            let login = site.node(0).user(userid).connect(Version::V5, userid);
            site.connect(number, &login.persistent(3600).keep_alive(0))
        };
        let mut chat = Self { sender: phone(1, "ann"), receiver: phone(2, "bob"), waits: Vec::new() };
        chat.receiver.subscribe(&["chat/bob/texts"]);
        // The first text waits for the group's reader to start.
        chat.send_text();
        chat.waits[0] = Duration::ZERO;
        chat
    }

    /// Sends a text, and waits until it has arrived.
    pub fn send_text(&mut self) {
        let (text, began) = (self.waits.len().to_string(), Instant::now());
        let id = self.sender.send_publish(&Publish::new("chatsync/ann", &text, 1));
        // The backend repeats a text after an error.
        while self.receiver.message_within(TEXT_WAIT).unwrap().text() != text {}
        self.waits.push(began.elapsed());
        assert_eq!(self.sender.finish_publish(1, id), Outcome::Acked(0));
    }

    /// Chats while `work` runs, and prints how long the texts took.
    pub fn beside<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let is_done = AtomicBool::new(false);
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::SeqCst) {
                    self.send_text();
                    thread::sleep(PAUSE);
                }
            });
            let _done = OnDrop(|| is_done.store(true, Ordering::SeqCst));
            work()
        });
        let mut waits = self.waits.clone();
        waits.sort();
        println!("{} texts: median {:?}, longest {:?}", waits.len(), waits[waits.len() / 2], waits[waits.len() - 1]);
        result
    }
}

/// Ends the other threads of a scope, also after a panic.
pub struct OnDrop<F: FnMut()>(pub F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
