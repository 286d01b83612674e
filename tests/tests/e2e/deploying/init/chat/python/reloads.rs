//! After a long stop, all apps reload their history together. The example must go on with the chat meanwhile.

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::{eventually_within, request};
use serde_json::json;

use super::{PAGE_TEXTS, item, operator_with_example, start, to_room};
use crate::deploying::init::chat::trial::Device;

const APPS: usize = 2000;
/// Each reload takes two pages.
const OLD_TEXTS: usize = PAGE_TEXTS + 10;
/// The README's command has four workers, each of which serves four pages at once.
const PAGES_AT_ONCE: usize = 16;
const PATIENCE: Duration = Duration::from_secs(120);
const STACK_BYTES: usize = 256 << 10;
const TYPING: Duration = Duration::from_millis(200);

/// At first the database hangs for the history, so that each request which the example admits keeps its thread.
#[test]
fn a_chat_goes_on_beside_2000_reloads_of_the_history() {
    let operator = operator_with_example();
    let trial = start(&operator, &json!({"archive": ["u2"], "talk": ["u4", "u5"]}));
    let items: Vec<_> = (0..OLD_TEXTS).map(|number| item("u2", &to_room("archive", &format!("m{number}")))).collect();
    assert_eq!(trial.post_list(&items).as_array().unwrap().len(), OLD_TEXTS);
    let mut chat = Chat { devices: ["u4", "u5"].map(|userid| trial.device(userid)), times: Vec::new() };
    let reloads = Reloads {
        backend: trial.backend_addr,
        authorization: format!("Basic {}", STANDARD.encode(format!("u2-phone:{}", trial.password_of("u2-phone")))),
        refused_apps: AtomicUsize::new(0),
        began: Instant::now(),
    };

    let hang = operator.path("slow-history");
    fs::write(&hang, "").unwrap();
    thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, || reloads.run()).unwrap();
        let apps: Vec<_> = (0..APPS).map(spawn).collect();
        eventually_within(PATIENCE, "all apps but a few are told to wait", || {
            chat.exchange();
            (reloads.refused_apps.load(Relaxed) >= APPS - PAGES_AT_ONCE).then_some(())
        });
        chat.exchange();
        fs::remove_file(&hang).unwrap();
        while !apps.iter().all(|app| app.is_finished()) {
            chat.exchange();
        }
        apps.into_iter().for_each(|app| assert_eq!(app.join().unwrap(), OLD_TEXTS));
    });
    chat.times.sort();
    let (median, longest) = (chat.times[chat.times.len() / 2], chat.times.last().unwrap());
    let total = reloads.began.elapsed();
    println!("the reloads took {total:.1?}; a text took {median:.0?} in the median, and at most {longest:.0?}");
}

struct Chat {
    devices: [Device; 2],
    /// How long each text took.
    times: Vec<Duration>,
}

impl Chat {
    fn exchange(&mut self) {
        let id = format!("t{}", self.times.len());
        let sent = Instant::now();
        self.devices[0].send(&to_room("talk", &id));
        for device in &mut self.devices {
            device.expect("room", &id);
        }
        self.times.push(sent.elapsed());
        thread::sleep(TYPING);
    }
}

struct Reloads {
    backend: SocketAddr,
    authorization: String,
    /// The number of apps that have got at least one 503.
    refused_apps: AtomicUsize,
    began: Instant,
}

impl Reloads {
    /// Reads all pages as the example's page does, and returns the number of texts.
    fn run(&self) -> usize {
        let mut path = "/history".to_owned();
        let mut texts = 0;
        let mut was_refused = false;
        loop {
            assert!(self.began.elapsed() < PATIENCE, "a reload does not end");
            let response =
                request(self.backend, "GET", &path, &[("Authorization", &self.authorization)], None).unwrap();
            if response.status == 503 {
                if !std::mem::replace(&mut was_refused, true) {
                    self.refused_apps.fetch_add(1, Relaxed);
                }
                thread::sleep(Duration::from_secs(response.header("retry-after").unwrap().parse().unwrap()));
                continue;
            }
            let page = response.json();
            texts += page["texts"].as_array().unwrap().len();
            let Some(next) = page["next"].as_u64() else { return texts };
            path = format!("/history?before={next}");
        }
    }
}
