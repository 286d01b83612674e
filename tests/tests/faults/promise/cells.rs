//! The promise on the site of docs/operating/cells.md: `examples/chat-http` serves two cells, of one node each.
//!
//! The [`Apps`] and their ledger are those of the run on the recommended site, but no device fails. Each app starts with
//! the first cell's URL, and asks the backend when a cell refuses it.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ciqadamq_tests::{Broker, BrokerOptions, Random, Server, Signal, free_addresses, programs, random_token};
use tempfile::TempDir;

use super::apps::Apps;
use super::apps::app::{App, Form, Order};
use super::example::{DIR, PASSWORD};
use super::{Devices as _, seed, userids};
use crate::violations::{Kind, Violations};

/// They live in the first cell, and write to both. Five failing senders can make the broker count its backend as down.
const IN_FIRST: [&str; 5] = ["u0", "u1", "u2", "u3", "u4"];
const IN_SECOND: [&str; 2] = ["u6", "u7"];
/// This user lives in the first cell, and writes only to that cell.
const BYSTANDER: &str = "u5";
/// This user writes in a tab, and also has a phone.
const MOVER: &str = "u0";

/// The lost cell hangs for this time, and then refuses connections for as long.
const HALF_OUTAGE: Duration = Duration::from_secs(15);
const BYSTANDER_PAUSE: Duration = Duration::from_millis(500);
/// The others write less often, so that their outboxes outlast the outage.
const BYSTANDER_LETTERS_PER_CHAT: usize = 6;
const BYSTANDER_WAIT_MAX: Duration = Duration::from_secs(2);
const FAILING: &str = "/api/v1/groups/http%2Bbackend%2Fchatsync%2F%2B/failed?state=failing";

#[test]
fn the_http_example_loses_nothing_on_two_cells() {
    println!("seed {}", seed());
    let mut run = Run::start(Random::new(seed()));
    run.step("all is well", Run::chat);
    run.step("the second cell is lost", Run::lose_second_cell);
    let (letters, longest_wait) = run.apps.ledger.longest_wait_of(BYSTANDER);
    run.violations.say(&format!("  the longest wait of the bystander's {letters} letters is {longest_wait:?}"));
    run.step("a user moves with letters in every queue", Run::move_with_backlog);
    run.step("the user moves back during a chat", Run::move_back);
    println!("{}", run.apps.ledger.summary());
    run.violations.assert_none();
    assert!(letters > 0 && longest_wait < BYSTANDER_WAIT_MAX, "the bystander has waited for {longest_wait:?}");
}

/// The clients come before the servers, so that they are dropped first.
struct Run {
    apps: Apps,
    backend: Server,
    first: Broker,
    second: Broker,
    machine: Machine,
    violations: Arc<Violations>,
    random: Random,
}

/// The backend's address, and the directory with its settings and database.
struct Machine {
    addr: SocketAddr,
    dir: TempDir,
}

impl Run {
    fn start(random: Random) -> Self {
        let violations = Arc::new(Violations::new());
        violations.begin_step("the site starts");
        let [addr] = free_addresses();
        let machine = Machine { addr, dir: TempDir::with_prefix("ciqadamq-backend-").unwrap() };
        let [first, second] = ["first", "second"].map(|name| machine.start_cell(name));
        let backend = machine.start_backend();
        for userid in IN_SECOND {
            programs::output(&mut machine.move_command(userid, "second"));
        }
        let phones = IN_FIRST.into_iter().chain([BYSTANDER]).chain(IN_SECOND).map(|userid| (userid, Form::Phone));
        let devices = [(MOVER, Form::Tab)].into_iter().chain(phones);
        let mut apps = Apps::start_in_cells(devices, &ws_url(&first), addr, &violations);
        apps.settle();
        Self { apps, backend, first, second, machine, violations, random }
    }

    fn step(&mut self, name: &'static str, action: fn(&mut Self)) {
        self.violations.begin_step(name);
        action(self);
        self.apps.settle();
    }

    fn lose_second_cell(&mut self) {
        self.chat();
        self.second.signal(Signal::Stop);
        self.chat_with_bystander(HALF_OUTAGE);
        self.second.kill9();
        self.chat_with_bystander(HALF_OUTAGE);
        // Each of those senders waits behind one letter. Otherwise the bystander would have stood beside no failure.
        let failing = self.first.rest.get(FAILING).json()["total"].take();
        if failing != IN_FIRST.len() {
            self.violations.add(Kind::Stuck, format!("the first cell has {failing} failing letters"));
        }
        self.violations.say("  the second cell starts again");
        self.second.start_again();
    }

    fn move_with_backlog(&mut self) {
        let (tab, phone) = (self.apps.writer_of(MOVER), self.movers_phone());
        // These letters wait in the phone's session.
        phone.order(Order::Pause);
        self.apps.wait_until_obeyed();
        self.chat();
        self.apps.settle();

        // These wait in the old cell's queue for the backend.
        self.backend.kill();
        self.chat();
        self.apps.wait_until_obeyed();
        self.violations.expect(Kind::Pending, || match self.apps.ledger.outbox_len(&tab.name) {
            0 => Ok(()),
            records => Err(format!("{} has {records} records in its outbox", tab.name)),
        });

        // These wait in the tab's outbox.
        self.apps.ledger.expect_new_session(&phone.name);
        let mut moving = self.machine.move_command(MOVER, "second").spawn().unwrap();
        self.first.rest.wait_gone(&phone.name);
        self.chat();

        self.backend.start_again();
        assert!(moving.wait().unwrap().success());
        self.chat();
        phone.order(Order::Resume);
        self.apps.settle();
        assert!(self.apps.ledger.recovered(&phone.name) > 0, "the phone has needed no letter from the history");
        assert!(self.second.rest.session(&phone.name).is_some());
        self.chat();
    }

    fn move_back(&mut self) {
        let phone = self.movers_phone();
        self.apps.ledger.expect_new_session(&phone.name);
        let mut moving = self.machine.move_command(MOVER, "first").spawn().unwrap();
        while moving.try_wait().unwrap().is_none() && self.second.rest.session(&phone.name).is_some() {
            self.chat();
            self.apps.wait_until_obeyed();
            thread::sleep(BYSTANDER_PAUSE);
        }
        self.chat();
        assert!(moving.wait().unwrap().success());
        self.apps.settle();
        assert!(self.first.rest.session(&phone.name).is_some());
        self.chat();
    }

    /// Each user but the bystander writes to a room with members in both cells, and then to one of them.
    fn chat(&mut self) {
        for sender in IN_FIRST.into_iter().chain(IN_SECOND) {
            let members = [&IN_FIRST[..], &IN_SECOND].map(|cell| {
                let others: Vec<_> = cell.iter().copied().filter(|userid| *userid != sender).collect();
                *self.random.pick(&others)
            });
            // An app that has missed the acknowledgement sends its letter again.
            let times = if self.random.below(10) == 0 { 2 } else { 1 };
            self.apps.write(sender, vec![members[0].into(), sender.into(), members[1].into()], times);
            self.apps.write(sender, vec![(*self.random.pick(&members)).into()], 1);
        }
    }

    fn chat_with_bystander(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        for number in (0_usize..).take_while(|_| Instant::now() < end) {
            if number.is_multiple_of(BYSTANDER_LETTERS_PER_CHAT) {
                self.chat();
            }
            let mut members = self.random.shuffled(IN_FIRST.map(String::from));
            members.insert(1, BYSTANDER.into());
            members.truncate(*self.random.pick(&[1, 3]));
            self.apps.write(BYSTANDER, members, 1);
            thread::sleep(BYSTANDER_PAUSE);
        }
    }

    fn movers_phone(&mut self) -> Arc<App> {
        self.apps.choose(&mut self.random, |app| app.userid == MOVER && app.form == Form::Phone)
    }
}

impl Machine {
    /// Starts a node with the chat preset and secrets of its own, and writes the cell's variables to `NAME.env`.
    fn start_cell(&self, name: &str) -> Broker {
        let url = format!("http://{}/events", self.addr);
        let token = random_token();
        let secret = format!("whsec_{}", BASE64_STANDARD.encode(random_token()));
        let options = BrokerOptions::new()
            .set("preset.name", "chat")
            .set("preset.memory", "4GB")
            .set("preset.disk", "20GB")
            .set("preset.backend_url", url.as_str())
            .env("API_TOKEN_BACKEND", &token)
            .env("WEBHOOK_SECRET_BACKEND", &secret);
        let node = Broker::start(options);
        let variables = [
            format!("CIQADAMQ_API_URLS=http://{}", node.rest.addr),
            format!("CIQADAMQ_WS_URLS={}", ws_url(&node)),
            format!("CIQADAMQ_BACKEND_URL={url}"),
            format!("CIQADAMQ_API_TOKEN={token}"),
            format!("CIQADAMQ_WEBHOOK_SECRET={secret}"),
        ];
        fs::write(self.dir.path().join(format!("{name}.env")), variables.join("\n")).unwrap();
        node
    }

    fn start_backend(&self) -> Server {
        let mut command = self.python();
        command.arg(programs::script("work/chat_cells.py")).arg("first.env");
        command.env("PYTHONPATH", DIR).env("USERIDS", userids().join(",")).env("PASSWORD", PASSWORD);
        Server::start(command, self.addr, self.dir.path().join("backend.log"))
    }

    fn move_command(&self, userid: &str, cell: &str) -> Command {
        let mut command = self.python();
        command.arg(format!("{DIR}/move.py")).args(["first.env", userid, cell]);
        command
    }

    fn python(&self) -> Command {
        let mut command = programs::chat_python();
        command.current_dir(self.dir.path()).env("CHAT_CELLS", "second=second.env").env("CHAT_DATABASE", "chat.db");
        command
    }
}

fn ws_url(node: &Broker) -> String {
    format!("ws://{}/mqtt", node.ws)
}
