//! The workloads. Each ends when every acknowledged message has arrived.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::ValueEnum;
use futures_util::future::try_join_all;
use tokio::time::{sleep, sleep_until};

use super::audience::{Audience, SUBSCRIBERS, VISITORS};
use super::ledger::Message;
use super::publisher::{BURST_BYTES, CHAT_BYTES, Publisher, Schedule};
use super::report::{Figure, Line};
use crate::broker::Broker;
use crate::metrics::Metrics;
use crate::process;

/// 2,000 messages a second.
const STEADY_INTERVAL: Duration = Duration::from_micros(500);
/// The pace of the connection beside a burst.
const CHAT_INTERVAL: Duration = Duration::from_millis(50);
/// The time that a visitor is offline between its logins.
const VISIT_PAUSE: Duration = Duration::from_millis(400);
/// A burst fills its window within this time.
const BURST_RAMP: Duration = Duration::from_millis(300);
/// The pace of the messages around a failover.
const FAILOVER_INTERVAL: Duration = Duration::from_millis(5);
/// The time that they flow before the kill, and after it.
const FAILOVER_MARGIN: Duration = Duration::from_millis(500);
/// The pause before a row, in which the commits of the last one end.
const SETTLE: Duration = Duration::from_millis(500);

/// The workloads, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// The CPU use of the nodes while the subscribers are connected and silent
    Idle,
    /// Single messages, from each node in turn
    Quiet,
    /// A device resumes its session and repeats its SUBSCRIBE
    Resume,
    /// 2,000 messages a second, over all nodes
    Steady,
    /// One publisher on a follower with 4 kB and 1,000 in flight, beside a chat and logins on that node
    Burst,
    /// The leader is killed, and its subscribers move to another node
    Failover,
}

type Figures = Vec<(Line, Figure)>;

/// A cluster with its subscribers.
pub struct Bench {
    audience: Audience,
    pub broker: Broker,
    duration: Duration,
    /// The pause after which a cluster is quiet again.
    calm: Duration,
    failovers: u8,
}

impl Bench {
    pub fn new(broker: Broker, audience: Audience, duration: Duration, calm: Duration, failovers: u8) -> Self {
        Self { audience, broker, duration, calm, failovers }
    }

    /// A number that rises with each election. RabbitMQ has none.
    pub async fn terms(&self) -> anyhow::Result<Option<f64>> {
        if !self.broker.kind.is_own() {
            return Ok(None);
        }
        Metrics::scrape(&self.broker.apis).await?.terms().map(Some)
    }

    pub async fn run(&mut self, row: Row) -> anyhow::Result<Figures> {
        sleep(SETTLE).await;
        match row {
            Row::Idle => self.idle().await,
            Row::Quiet => self.paced(self.calm, Line::Quiet, Line::QuietPuback).await,
            Row::Resume => self.resume().await,
            Row::Steady => self.paced(STEADY_INTERVAL, Line::Steady, Line::SteadyPuback).await,
            Row::Burst => self.burst().await,
            Row::Failover => self.failover().await,
        }
    }

    async fn idle(&mut self) -> anyhow::Result<Figures> {
        let pids = self.broker.pids();
        let cpu = || process::cpu(&pids).context("cannot read a node's CPU time");
        let (began, before) = (Instant::now(), cpu()?);
        sleep(self.duration).await;
        let cores = (cpu()? - before).div_duration_f64(began.elapsed());
        self.audience.wait_for_all().await?;
        Ok(vec![(Line::Idle, Figure::single(100.0 * cores / self.nodes() as f64))])
    }

    /// The nodes take turns, so that the cluster gets one message in each `interval`.
    async fn paced(&mut self, interval: Duration, delivery: Line, puback: Line) -> anyhow::Result<Figures> {
        let connect = |node| Publisher::connect(&self.audience, node, CHAT_BYTES);
        let mut publishers = try_join_all((0..self.nodes()).map(connect)).await?;
        let began = Instant::now() + self.calm;
        let schedule = |turn| Schedule {
            first: began + interval * turn,
            interval: interval * self.nodes() as u32,
            end: began + self.duration,
        };
        let runs = (0..).zip(&mut publishers).map(|(turn, publisher)| publisher.run(schedule(turn)));
        let indexes = try_join_all(runs).await?.concat();
        let messages = self.delivered(&indexes).await?;
        Ok(vec![
            (delivery, Figure::of_times(messages.iter().filter_map(Message::delivery_time))?),
            (puback, Figure::of_times(messages.iter().filter_map(Message::puback_time))?),
        ])
    }

    /// After each SUBACK, a message from another node shows that the subscription works.
    async fn resume(&mut self) -> anyhow::Result<Figures> {
        let connect = |node| Publisher::connect(&self.audience, node, CHAT_BYTES);
        let mut publishers = try_join_all((0..self.nodes()).map(connect)).await?;
        let end = Instant::now() + self.duration;
        let mut logins = Vec::new();
        let mut subscriptions = Vec::new();
        for device in (0..SUBSCRIBERS).cycle().take_while(|_| Instant::now() < end) {
            let node = self.audience.home(device);
            self.audience.leave(device);
            sleep(self.calm).await;
            let began = Instant::now();
            let mut connection = self.audience.resume(device, node).await?;
            logins.push(began.elapsed());
            connection.subscribe(&self.audience.users.topic(device), 1).await?;
            subscriptions.push(began.elapsed());
            self.audience.listen(device, connection);
            publishers[self.next(node)].publish(device).await?;
            self.audience.wait_for_all().await?;
        }
        Ok(vec![(Line::Resume, Figure::of_times(subscriptions)?), (Line::ResumeLogin, Figure::of_times(logins)?)])
    }

    async fn burst(&mut self) -> anyhow::Result<Figures> {
        let follower = self.next(self.leader().await?);
        let mut backend = Publisher::connect(&self.audience, follower, BURST_BYTES).await?;
        let mut chat = Publisher::connect(&self.audience, follower, CHAT_BYTES).await?;
        let began = Instant::now();
        let (full, end) = (began + BURST_RAMP, began + self.duration);
        let visits = VISITORS
            .zip(0..)
            .map(|(device, turn)| self.visit(device, follower, full + VISIT_PAUSE * turn / VISITORS.len() as u32, end));
        let (burst, chat, logins) = tokio::try_join!(
            backend.run(Schedule { first: began, interval: Duration::ZERO, end }),
            chat.run(Schedule { first: full, interval: CHAT_INTERVAL, end }),
            try_join_all(visits),
        )?;
        let burst = self.delivered(&burst).await?;
        let chat = self.audience.ledger.messages(&chat);
        let last = burst.iter().filter_map(|message| message.delivered).max().context("the burst is empty")?;
        Ok(vec![
            (Line::Burst, Figure::single(burst.len() as f64 / (last - began).as_secs_f64())),
            (Line::BurstPuback, Figure::of_times(chat.iter().filter_map(Message::puback_time))?),
            (Line::BurstLogin, Figure::of_times(logins.concat())?),
        ])
    }

    /// Resumes a session again and again, and returns the time of each login.
    async fn visit(&self, device: usize, node: usize, first: Instant, end: Instant) -> anyhow::Result<Vec<Duration>> {
        let mut times = Vec::new();
        let mut due = first;
        while due < end {
            sleep_until(due.into()).await;
            let began = Instant::now();
            self.audience.resume(device, node).await?;
            times.push(began.elapsed());
            due = Instant::now() + VISIT_PAUSE;
        }
        Ok(times)
    }

    async fn failover(&mut self) -> anyhow::Result<Figures> {
        let mut times = Vec::new();
        for round in 1..=self.failovers {
            let victim = self.leader().await?;
            let moved = self.audience.residents(victim);
            times.push(self.lose(victim, &moved).await?);
            if round < self.failovers {
                self.broker.restart(victim).await?;
                self.audience.move_to(&moved, victim).await?;
                sleep(SETTLE).await;
            }
        }
        Ok(vec![(Line::Failover, Figure::of_times(times)?)])
    }

    /// The time from the kill of a node until one of its devices has a message that was published after it.
    async fn lose(&mut self, victim: usize, devices: &[usize]) -> anyhow::Result<Duration> {
        let refuge = self.next(victim);
        let mut publisher = Publisher::connect(&self.audience, self.next(refuge), CHAT_BYTES).await?;
        let first = Instant::now();
        let schedule = Schedule { first, interval: FAILOVER_INTERVAL, end: first + 2 * FAILOVER_MARGIN };
        let (mut indexes, killed) = tokio::try_join!(publisher.run(schedule), async {
            sleep(FAILOVER_MARGIN).await;
            let killed = Instant::now();
            self.broker.kill(victim)?;
            self.audience.move_to(devices, refuge).await?;
            anyhow::Ok(killed)
        })?;
        // On a busy machine, the kill may outlast the schedule.
        indexes.push(publisher.publish(devices[0]).await?);
        let messages = self.delivered(&indexes).await?;
        let new = messages.iter().filter(|message| message.sent > killed && devices.contains(&message.device));
        Ok(new.filter_map(|message| message.delivered).min().context("no new message has arrived")? - killed)
    }

    async fn delivered(&mut self, indexes: &[usize]) -> anyhow::Result<Vec<Message>> {
        self.audience.wait_for_all().await?;
        Ok(self.audience.ledger.messages(indexes))
    }

    /// In RabbitMQ, each queue has a leader of its own, at first on its subscriber's node. Any node will do there.
    async fn leader(&self) -> anyhow::Result<usize> {
        if self.broker.kind.is_own() { self.broker.leader().await } else { Ok(0) }
    }

    fn nodes(&self) -> usize {
        self.audience.nodes.len()
    }

    fn next(&self, node: usize) -> usize {
        (node + 1) % self.nodes()
    }
}
