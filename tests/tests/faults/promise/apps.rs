//! The devices of the run with the HTTP example. Each is an [`app`]: a Node.js process on the package `ciqadamq-client`.
//!
//! A phone has a client id. A tab has none, so each of its clients starts a new session. Some devices reach the nodes
//! by their names, and the others through a [`relay`]. The [`mishaps`] strike while letters are on their way, and
//! the [`ledger`] judges from the devices' files.

pub mod app;
pub mod ledger;
mod mishaps;
pub mod relay;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use ciqadamq_tests::{Cluster, Random, TlsFiles};
use tempfile::TempDir;

use self::app::{App, Form, Order, Plan, Route, Storage, Transport};
use self::ledger::Ledger;
use self::mishaps::Mishaps;
use super::Devices;
use super::example::Example;
use crate::violations::Violations;

/// The nodes' certificate must have this name too.
pub const RELAY_HOST: &str = "localhost";

/// A user's first device writes the user's letters.
const PLANS: [Plan; 9] = [
    Plan("u0", Form::Phone, Transport::WebSocket, Route::Direct, Storage::Sqlite),
    Plan("u1", Form::Phone, Transport::Tls, Route::Relayed, Storage::Sqlite),
    Plan("u2", Form::Phone, Transport::WebSocket, Route::Relayed, Storage::Sqlite),
    Plan("u3", Form::Phone, Transport::Tls, Route::Relayed, Storage::File),
    Plan("u4", Form::Phone, Transport::Tls, Route::Direct, Storage::Sqlite),
    Plan("u5", Form::Phone, Transport::WebSocket, Route::Direct, Storage::File),
    Plan("u6", Form::Phone, Transport::Tls, Route::Direct, Storage::File),
    Plan("u7", Form::Tab, Transport::WebSocket, Route::Relayed, Storage::File),
    Plan("u0", Form::Tab, Transport::WebSocket, Route::Direct, Storage::File),
];

pub struct Apps {
    mishaps: Mishaps,
    pub all: Vec<Arc<App>>,
    pub ledger: Arc<Ledger>,
    /// The number of the latest [`Order::Confirm`].
    confirmations: u64,
    dir: TempDir,
}

impl Apps {
    pub fn start(cluster: &Cluster, backend: &Example, violations: &Arc<Violations>) -> Self {
        let dir = TempDir::with_prefix("ciqadamq-devices-").unwrap();
        let authorities = dir.path().join("authorities.pem");
        let of_nodes = fs::read_to_string(cluster[1].dir().join(TlsFiles::CA)).unwrap();
        fs::write(&authorities, of_nodes + &backend.authority()).unwrap();

        let all = PLANS.into_iter().map(|plan| Arc::new(App::start(plan, cluster, dir.path(), &authorities))).collect();
        Self::enrol(all, dir, violations)
    }

    /// Each device is a userid with a form. It starts with `url`, and learns the URL of its cell from the backend.
    pub fn start_in_cells(
        devices: impl Iterator<Item = (&'static str, Form)>,
        url: &str,
        backend: SocketAddr,
        violations: &Arc<Violations>,
    ) -> Self {
        let dir = TempDir::with_prefix("ciqadamq-devices-").unwrap();
        let start = |(userid, form)| Arc::new(App::start_in_cells(userid, form, url, backend, dir.path()));
        let all = devices.map(start).collect();
        Self::enrol(all, dir, violations)
    }

    fn enrol(all: Vec<Arc<App>>, dir: TempDir, violations: &Arc<Violations>) -> Self {
        let ledger = Arc::new(Ledger::new(violations.clone()));
        for app in &all {
            ledger.enrol(&app.name, app.userid, app.form, &dir.path().join(&app.name));
        }
        Self { mishaps: Mishaps::new(ledger.clone()), all, ledger, confirmations: 0, dir }
    }

    pub fn writer_of(&self, userid: &str) -> Arc<App> {
        self.all.iter().find(|app| app.userid == userid).expect("each user has a device").clone()
    }

    /// One of the devices that fit.
    pub fn choose(&self, random: &mut Random, fits: impl Fn(&App) -> bool) -> Arc<App> {
        let candidates: Vec<_> = self.all.iter().filter(|app| fits(app)).cloned().collect();
        Arc::clone(random.pick(&candidates))
    }

    /// Waits until each device has followed its orders, and each `send` has had its outcome.
    pub fn wait_until_obeyed(&mut self) {
        self.mishaps.wait_until_over();
        self.confirmations += 1;
        self.all.iter().for_each(|app| app.order(Order::Confirm(self.confirmations)));
        self.ledger.await_confirmation(self.confirmations);
        self.all.iter().for_each(|app| app.assert_running());
    }
}

impl Devices for Apps {
    fn write(&self, sender: &str, to: Vec<String>, times: usize) {
        let body = self.ledger.write(sender, to, 0);
        let app = self.writer_of(sender);
        (0..times).for_each(|_| app.order(Order::Send(&body)));
    }

    fn disturb(&mut self, random: &mut Random) {
        self.mishaps.start(&self.all, random);
    }

    fn deliveries(&self) -> usize {
        self.ledger.deliveries()
    }

    fn settle(&mut self) {
        self.wait_until_obeyed();
        self.ledger.balance();
    }

    fn conclude(&self) -> String {
        for relay in self.all.iter().filter_map(|app| app.relay.as_ref()) {
            relay.cuts().into_iter().for_each(|direction| self.ledger.count(ledger::Fault::Cut(direction)));
        }
        self.ledger.expect_all_faults();
        self.ledger.summary()
    }
}

impl Drop for Apps {
    fn drop(&mut self) {
        if thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the devices' files and output are in {}", self.dir.path().display());
        }
    }
}
