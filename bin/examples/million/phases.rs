//! The measurements. Each prints its figures when it ends, and fails if a message, a session or a connection is lost.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};

use crate::clients::{Clients, Counts, FIRST_DEVICE, PUBLISHERS};
use crate::site::{DEVICES_PER_USER, Site, private_topic, username};
use crate::usage::Usage;

const MB: f64 = 1e6;
const SCRAPES: usize = 10;
/// The unacknowledged messages of all publishers.
const MESSAGES_AT_ONCE: usize = 32 * PUBLISHERS;

pub struct Benchmark {
    clients: Clients,
    devices: usize,
    limit: Duration,
    /// The resident memory with the users and the clients, before any device has a session.
    base_bytes: f64,
    phase: String,
    began: Usage,
}

impl Benchmark {
    /// Connects the publishers and the chat. `limit` applies to each phase.
    pub fn new(site: &Site, devices: usize, limit: Duration) -> anyhow::Result<Self> {
        let clients = Clients::new(site, devices);
        let began = Usage::now()?;
        let base_bytes = began.resident_bytes;
        let mut this = Self { clients, devices, limit, base_bytes, phase: "start".into(), began };
        this.clients.log_in(0..FIRST_DEVICE);
        this.run_until(|clients| clients.online == FIRST_DEVICE)?;
        this.print("connections", devices as f64);
        this.print("clients_mb", this.clients.bytes() as f64 / MB);
        this.print("node_with_users_mb", (base_bytes - this.clients.bytes() as f64) / MB);
        Ok(this)
    }

    /// Each device creates its session and subscribes.
    pub fn first_logins(&mut self) -> anyhow::Result<()> {
        self.begin("first_logins")?;
        self.log_in_devices()
    }

    /// The clients only send PINGREQ. The chat then runs alone for a third of that time, which shows periodic pauses.
    pub fn idle(&mut self, period: Duration) -> anyhow::Result<()> {
        self.begin("idle")?;
        while self.began.at.elapsed() <= period {
            self.clients.step()?;
        }
        self.report(None)?;
        self.begin("quiet")?;
        let began = Instant::now();
        self.run_beside_chat(None, |_| began.elapsed() >= period / 3)
    }

    pub fn scrape(&mut self, site: &Site) -> anyhow::Result<()> {
        self.begin("scrape")?;
        let api = site.api.clone();
        let scraping: JoinHandle<anyhow::Result<Vec<usize>>> =
            thread::spawn(move || (0..SCRAPES).map(|_| api.scrape()).collect());
        self.run_beside_chat(Some(("scrapes", SCRAPES)), |_| scraping.is_finished())?;
        let counted = join(scraping)?;
        ensure!(counted == [self.clients.online; SCRAPES], "the node counts {counted:?} connections");
        Ok(())
    }

    /// The publishers send QoS 1 messages to the users in turn.
    pub fn private_messages(&mut self, total: usize) -> anyhow::Result<()> {
        let users = self.devices.div_ceil(DEVICES_PER_USER);
        let expected = |device: usize| total / users + usize::from(device / DEVICES_PER_USER < total % users);
        let deliveries: usize = (0..self.devices).map(expected).sum();
        let mut sent = 0;
        self.begin("private_messages")?;
        self.run_beside_chat(Some(("deliveries", deliveries)), |clients| {
            while sent < total.min(clients.counts.acknowledged + MESSAGES_AT_ONCE) {
                clients.publish(sent % PUBLISHERS, &private_topic(&username(sent % users)), 1);
                sent += 1;
            }
            clients.counts.acknowledged == total && clients.counts.deliveries >= deliveries
        })?;
        self.clients.check_received(expected)
    }

    pub fn broadcast(&mut self, qos: u8) -> anyhow::Result<()> {
        self.begin(&format!("broadcast_qos_{qos}"))?;
        let devices = self.devices;
        self.clients.publish(0, "fanout/all", qos);
        self.run_beside_chat(Some(("deliveries", devices)), |clients| clients.counts.deliveries >= devices)?;
        self.clients.check_received(|_| 1)
    }

    /// All devices lose their connections at once, and resume their sessions.
    pub fn reconnect(&mut self) -> anyhow::Result<()> {
        self.begin("reconnect")?;
        (0..self.devices).for_each(|device| self.clients.close(FIRST_DEVICE + device));
        self.log_in_devices()
    }

    pub fn drain(mut self, site: Site) -> anyhow::Result<()> {
        self.begin("drain")?;
        self.clients.is_draining = true;
        let stopping = thread::spawn(move || site.stop());
        self.run_until(|_| stopping.is_finished())?;
        self.clients.step()?;
        self.report(Some(("connections", self.devices)))?;
        self.print("not_closed_in_time", self.clients.online as f64);
        self.print("process_peak_mb", Usage::now()?.peak_bytes / MB);
        self.run_until(|clients| clients.online == 0)?;
        join(stopping).map(drop)
    }

    fn log_in_devices(&mut self) -> anyhow::Result<()> {
        let all = FIRST_DEVICE + self.devices;
        self.clients.log_in(FIRST_DEVICE..all);
        self.run_beside_chat(Some(("logins", self.devices)), |clients| clients.online == all)?;
        self.print("retried_logins", self.clients.counts.retried_logins as f64);
        Ok(())
    }

    fn begin(&mut self, phase: &str) -> anyhow::Result<()> {
        self.phase = phase.into();
        self.clients.counts = Counts::default();
        self.began = Usage::now()?;
        Ok(())
    }

    /// Runs a phase and reports it.
    fn run_beside_chat(
        &mut self,
        work: Option<(&str, usize)>,
        mut is_done: impl FnMut(&mut Clients) -> bool,
    ) -> anyhow::Result<()> {
        self.run_until(|clients| {
            clients.chat();
            is_done(clients)
        })?;
        self.report(work)?;
        // One more message waits behind all work that the phase has left, such as acknowledgements.
        self.run_until(|clients| !clients.is_chat_waiting())?;
        self.run_until(|clients| {
            clients.chat();
            clients.is_chat_waiting()
        })?;
        self.run_until(|clients| !clients.is_chat_waiting())?;
        self.print("longest_chat_wait_ms", self.clients.counts.longest_chat_wait.as_secs_f64() * 1e3);
        Ok(())
    }

    fn run_until(&mut self, mut is_done: impl FnMut(&mut Clients) -> bool) -> anyhow::Result<()> {
        while !is_done(&mut self.clients) {
            ensure!(
                self.began.at.elapsed() < self.limit,
                "{} exceeds --phase-secs-max, with {} clients online and {} deliveries",
                self.phase,
                self.clients.online,
                self.clients.counts.deliveries
            );
            self.clients.step().with_context(|| self.phase.clone())?;
        }
        Ok(())
    }

    /// `work` names and counts what the phase has done.
    fn report(&self, work: Option<(&str, usize)>) -> anyhow::Result<()> {
        let now = Usage::now()?;
        let secs = (now.at - self.began.at).as_secs_f64();
        let node_cpu_secs = (now.node_cpu_secs - self.began.node_cpu_secs).max(0.0);
        self.print("secs", secs);
        if let Some((name, count)) = work {
            self.print(&format!("{name}_per_s"), count as f64 / secs);
            self.print("node_cpu_us_each", node_cpu_secs * 1e6 / count as f64);
        }
        self.print("node_cpu_percent", node_cpu_secs / secs * 100.0);
        self.print("clients_cpu_percent", (now.clients_cpu_secs - self.began.clients_cpu_secs) / secs * 100.0);
        self.print("node_mb", (now.resident_bytes - self.clients.bytes() as f64) / MB);
        self.print("bytes_per_connection", (now.resident_bytes - self.base_bytes) / self.devices as f64);
        Ok(())
    }

    fn print(&self, figure: &str, value: f64) {
        println!("{:<18}{figure:<22}{value:>12.2}", self.phase);
    }
}

fn join<T>(thread: JoinHandle<anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread has panicked"))?
}
