//! The measurements. Each one begins and ends with the backend's queues empty.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::time::{sleep, sleep_until};

use super::ledger::Times;
use super::people::{Recipients, is_online};
use super::stage::Stage;
use super::{Args, Audience, Row, Variant};
use crate::scale::results::Results;
use crate::table::median;

/// The broker still commits the backend's last acknowledgements when the ledger has the last step.
const TAIL: Duration = Duration::from_millis(100);
/// In `rate`, the texts under way are work for about this long. A longer backlog would only take longer to drain.
const BACKLOG: Duration = Duration::from_secs(2);
/// In `busy-room`, these are spread evenly between two texts to the room.
const PRIVATE_TEXTS_PER_SEC: u32 = 4;
const CPU: &str = "cpu_ms";

struct Bench<'a> {
    stage: &'a Stage,
    args: &'a Args,
    variant: Variant,
    results: &'a mut Results,
}

/// Runs the selected rows, and then checks the queues of the offline devices.
pub async fn measure(stage: &Stage, args: &Args, variant: Variant, results: &mut Results) -> anyhow::Result<()> {
    let mut bench = Bench { stage, args, variant, results };
    let wants = |row| args.rows.contains(&row) && (row == Row::Cost || !variant.is_worker());
    if wants(Row::Quiet) {
        bench.quiet().await?;
    }
    if wants(Row::Cost) {
        for audience in &args.audiences {
            bench.cost(*audience).await?;
        }
    }
    if wants(Row::Rate) {
        for audience in &args.audiences {
            bench.rate(*audience).await?;
        }
    }
    if wants(Row::BusyRoom) {
        bench.busy_room().await?;
    }
    results.enter("all");
    stage.check_offline_queues().await?;
    results.record("extra_items", stage.ledger.extra() as f64)
}

impl Bench<'_> {
    async fn quiet(&mut self) -> anyhow::Result<()> {
        self.begin("quiet").await?;
        let people = &self.stage.people;
        let began = Instant::now();
        for turn in (0..).take_while(|_| began.elapsed() < self.period()) {
            let sender = people.sender(turn);
            let recipient = people.contact(sender, turn);
            if is_online(recipient) {
                people.send(sender, &Recipients::Person(recipient))?;
                self.stage.ledger.wait_for(|| 0).await?;
            }
        }
        let texts = self.drain().await?;
        self.results.record("texts", texts.len() as f64)?;
        self.results.record("delivery_ms", median_ms(&texts, |times| times.delivery)?)?;
        self.results.record("own_copy_ms", median_ms(&texts, |times| times.own_copy)?)
    }

    async fn cost(&mut self, audience: Audience) -> anyhow::Result<()> {
        self.begin(audience.name()).await?;
        // A request for each message keeps up with these, at the default sizes.
        let gap = Duration::from_millis(match audience {
            Audience::Private => 50,
            Audience::SmallRoom => 200,
            Audience::LargeRoom => 2200,
        });
        let before = self.stage.read()?;
        let began = Instant::now();
        for turn in (0..).take_while(|turn| gap * *turn < self.period()) {
            sleep_until((began + gap * turn).into()).await;
            self.send(audience, turn as usize)?;
        }
        let texts = self.drain().await?;
        sleep(TAIL).await;
        let after = self.stage.read()?;

        let count = texts.len() as f64;
        let cpu_ms = milliseconds(after.cpu - before.cpu) / count;
        self.results.record("texts", count)?;
        self.results.record("delivery_ms", median_ms(&texts, |times| times.delivery)?)?;
        self.results.record(CPU, cpu_ms)?;
        if after.syncs == 0 {
            self.results.note("the syncs of a statically linked broker cannot be counted");
        } else {
            self.results.record("syncs", (after.syncs - before.syncs) as f64 / count)?;
        }
        if self.variant.is_worker() {
            return Ok(());
        }
        if let Some(with_worker) = self.results.value(self.variant.worker().name(), audience.name(), CPU) {
            self.results.record("cpu_ratio", cpu_ms / with_worker)?;
        }
        for (name, total) in [
            ("requests", after.backend.requests - before.backend.requests),
            ("ignored_requests", after.backend.ignored_requests - before.backend.ignored_requests),
            ("api_calls", after.backend.publish_calls - before.backend.publish_calls),
        ] {
            self.results.record(name, total as f64 / count)?;
        }
        Ok(())
    }

    /// A closed loop, in which a text counts until its last event is handled. The time includes the start and the drain.
    async fn rate(&mut self, audience: Audience) -> anyhow::Result<()> {
        self.begin(audience.name()).await?;
        let at_first = match audience {
            Audience::Private => 200,
            Audience::SmallRoom => 20,
            Audience::LargeRoom => 1,
        };
        let ledger = &self.stage.ledger;
        let before = self.stage.read()?;
        let began = Instant::now();
        for turn in (0..).take_while(|_| began.elapsed() < self.period()) {
            self.send(audience, turn)?;
            ledger.wait_for(|| at_first + ledger.finished_within(BACKLOG)).await?;
        }
        let count = self.drain().await?.len() as f64;
        let time = began.elapsed();
        let after = self.stage.read()?;

        let requests = after.backend.requests - before.backend.requests;
        self.results.record("texts_per_s", count / time.as_secs_f64())?;
        self.results.record("loaded_requests", requests as f64 / count)?;
        self.results.record("loaded_cpu_ms", milliseconds(after.cpu - before.cpu) / count)?;
        self.results.record("generator_cores", (after.load_cpu - before.load_cpu).div_duration_f64(time))
    }

    /// The private texts go to the room's offline members, whose pushes wait in the same lanes as those for the room.
    async fn busy_room(&mut self) -> anyhow::Result<()> {
        self.begin("busy_room").await?;
        let people = &self.stage.people;
        let room = 0..usize::from(self.args.large_room);
        let senders = room.clone().filter(|user| is_online(*user)).cycle();
        let absent = room.clone().filter(|user| !is_online(*user)).cycle();
        let turns = 0..u32::from(self.args.busy_secs) * PRIVATE_TEXTS_PER_SEC;
        let gap = Duration::from_secs(1) / PRIVATE_TEXTS_PER_SEC;
        let began = Instant::now();
        for (turn, (sender, recipient)) in turns.zip(senders.zip(absent)) {
            if turn % PRIVATE_TEXTS_PER_SEC == 0 {
                sleep_until((began + gap * turn).into()).await;
                people.send(sender, &Recipients::Room(room.clone()))?;
            }
            sleep_until((began + gap * turn + gap / 2).into()).await;
            people.send(sender, &Recipients::Person(recipient))?;
        }
        let texts = self.drain().await?;
        let longest = texts.iter().filter_map(|times| times.private_push).max().context("no push was sent")?;
        self.results.record("room_texts", self.args.busy_secs.into())?;
        self.results.record("push_ms", median_ms(&texts, |times| times.private_push)?)?;
        self.results.record("longest_push_ms", milliseconds(longest))
    }

    async fn begin(&mut self, scenario: &'static str) -> anyhow::Result<()> {
        self.results.enter(scenario);
        self.stage.settle(self.results).await
    }

    fn period(&self) -> Duration {
        Duration::from_secs(self.args.secs.into())
    }

    fn send(&self, audience: Audience, turn: usize) -> anyhow::Result<()> {
        let people = &self.stage.people;
        let sender = people.sender(turn);
        let recipients = match audience {
            Audience::Private => Recipients::Person(people.contact(sender, turn)),
            Audience::SmallRoom => Recipients::Room(people.room(sender, self.args.small_room.into())),
            Audience::LargeRoom => Recipients::Room(people.room(sender, self.args.large_room.into())),
        };
        people.send(sender, &recipients)
    }

    /// Waits for all texts of the measurement.
    async fn drain(&self) -> anyhow::Result<Vec<Times>> {
        self.results.status("waiting for the last texts and events");
        self.stage.ledger.wait_for(|| 0).await?;
        Ok(self.stage.ledger.take_finished())
    }
}

fn median_ms(texts: &[Times], time: impl Fn(&Times) -> Option<Duration>) -> anyhow::Result<f64> {
    median(texts.iter().filter_map(time).map(milliseconds)).context("no text was sent in time")
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
