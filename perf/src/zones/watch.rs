//! What the clients of two nodes notice while the third stops or starts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::PATIENCE;
use super::audience::{Audience, Receiver, VISITORS};
use super::publisher::{CHAT_BYTES, Publisher};
use super::runs::Measure;
use crate::mqtt::Session;
use crate::{api, users};

/// The pause between two requests of a probe. A measured wait can be shorter than an outage by this much.
const PROBE_PAUSE: Duration = Duration::from_millis(20);
/// The default timeout of a readiness probe in Kubernetes.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// The load, and the nodes that take it.
pub struct Plan {
    pub others: [usize; 2],
    /// The APIs of those nodes. RabbitMQ has none.
    pub apis: Vec<SocketAddr>,
    /// Messages a second, in total.
    pub rate: u32,
}

/// The result of [`observe`].
#[derive(Default)]
pub struct Observations {
    waits: RefCell<Vec<(Measure, Range<Instant>)>>,
    unready: RefCell<BTreeSet<SocketAddr>>,
    dropped: Cell<usize>,
}

/// Runs the load and the probes until `action` ends. Returns when every request has its response, and every
/// acknowledged message has arrived.
pub async fn observe<T>(
    audience: &mut Audience,
    plan: &Plan,
    action: impl AsyncFnOnce(&Audience) -> anyhow::Result<T>,
) -> anyhow::Result<(T, Observations)> {
    let receivers = audience.take_receivers();
    let watch = Watch { audience, plan, stage: watch::Sender::new(Stage::Acting), seen: Observations::default() };
    let act = async {
        let output = action(watch.audience).await?;
        watch.stage.send_replace(Stage::Finishing);
        anyhow::Ok(output)
    };
    let requests = async {
        let load = try_join_all(plan.others.map(|node| watch.publish(node)));
        let (output, indexes, ()) = tokio::try_join!(act, load, watch.probe())?;
        while watch.audience.ledger.missing() > 0 {
            sleep(PROBE_PAUSE).await;
        }
        watch.record_messages(&indexes.concat());
        watch.stage.send_replace(Stage::Done);
        anyhow::Ok(output)
    };
    let devices = try_join_all(receivers.into_iter().map(|receiver| watch.keep_online(receiver)));
    let readiness = async { Ok(join_all(plan.apis.iter().map(|api| watch.poll_readiness(*api))).await) };
    let result = timeout(PATIENCE, async { tokio::try_join!(requests, devices, readiness) }).await;
    let (output, receivers, _) = result.with_context(|| {
        let missing = audience.ledger.missing();
        format!("the cluster has not recovered in {PATIENCE:?}, and {missing} acknowledged messages are missing")
    })??;
    let seen = watch.seen;
    audience.restore_receivers(receivers);
    Ok((output, seen))
}

impl Observations {
    /// The longest of the selected waits, in milliseconds. `select` gets the kind and the end of each.
    pub fn longest_ms(&self, select: impl Fn(Measure, Instant) -> bool) -> Option<f64> {
        let waits = self.waits.borrow();
        let selected = waits.iter().filter(|(measure, wait)| select(*measure, wait.end));
        let longest = selected.map(|(_, wait)| wait.end - wait.start).max()?;
        Some(longest.as_secs_f64() * 1e3)
    }

    pub fn unready_nodes(&self) -> usize {
        self.unready.borrow().len()
    }

    pub fn dropped_clients(&self) -> usize {
        self.dropped.get()
    }

    fn record(&self, measure: Measure, wait: Range<Instant>) {
        self.waits.borrow_mut().push((measure, wait));
    }

    /// Counts a connection that the broker has closed. A client's own timeout only prolongs its wait, and any other
    /// error is returned.
    fn record_failure(&self, error: anyhow::Error) -> anyhow::Result<()> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
        match error.downcast_ref::<io::Error>().map(io::Error::kind) {
            Some(BrokenPipe | ConnectionReset | UnexpectedEof) => self.dropped.update(|count| count + 1),
            Some(TimedOut) => {}
            _ => return Err(error),
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Acting,
    /// The clients begin no more requests.
    Finishing,
    Done,
}

struct Watch<'a> {
    audience: &'a Audience,
    plan: &'a Plan,
    stage: watch::Sender<Stage>,
    seen: Observations,
}

impl Watch<'_> {
    fn is_acting(&self) -> bool {
        *self.stage.borrow() == Stage::Acting
    }

    /// Returns the ledger's indexes.
    async fn publish(&self, node: usize) -> anyhow::Result<Vec<usize>> {
        let interval = Duration::from_secs(self.plan.others.len() as u64) / self.plan.rate;
        let mut publisher = Publisher::connect(self.audience, node, CHAT_BYTES).await?;
        loop {
            match publisher.run_while(Instant::now(), interval, |_| self.is_acting()).await {
                Ok(indexes) => return Ok(indexes),
                Err(error) => self.seen.record_failure(error)?,
            }
            while publisher.reconnect(self.audience, node).await.is_err() {
                sleep(PROBE_PAUSE).await;
            }
        }
    }

    fn record_messages(&self, indexes: &[usize]) {
        for message in self.audience.ledger.messages(indexes) {
            let has_stayed = self.plan.others.contains(&self.audience.home(message.device));
            let delivery = if has_stayed { Measure::Delivery } else { Measure::MovedDelivery };
            if let Some((acknowledged, delivered)) = message.acknowledged.zip(message.delivered) {
                self.seen.record(Measure::Publish, message.sent..acknowledged);
                self.seen.record(delivery, message.sent..delivered);
            }
        }
    }

    /// Each probe has a connection of its own, so that one wait cannot hide another.
    async fn probe(&self) -> anyhow::Result<()> {
        let mut logins = Vec::new();
        let mut subscriptions = Vec::new();
        for (node, visitor) in self.plan.others.into_iter().zip(VISITORS.step_by(2)) {
            for session in [Session::Persistent, Session::Clean] {
                logins.push(self.probe_logins(visitor, node, session));
                subscriptions.push(self.probe_subscriptions(visitor + 1, node, session));
            }
        }
        tokio::try_join!(try_join_all(logins), try_join_all(subscriptions))?;
        Ok(())
    }

    async fn probe_logins(&self, device: usize, node: usize, session: Session) -> anyhow::Result<()> {
        while self.is_acting() {
            let began = Instant::now();
            self.audience.log_in(device, node, session).await?;
            self.seen.record(Measure::Login, began..Instant::now());
            sleep(PROBE_PAUSE).await;
        }
        Ok(())
    }

    async fn probe_subscriptions(&self, device: usize, node: usize, session: Session) -> anyhow::Result<()> {
        let mut connection = self.audience.log_in(device, node, session).await?;
        while self.is_acting() {
            let filter = format!("{}/{}", self.audience.users.topic(device), users::random());
            let began = Instant::now();
            while let Err(error) = connection.subscribe(&filter, 1).await {
                // After a SUBACK that refuses the filter, the wait goes on.
                if error.kind() != io::ErrorKind::Other {
                    self.seen.record_failure(error.into())?;
                    connection = self.audience.log_in(device, node, session).await?;
                }
                sleep(PROBE_PAUSE).await;
            }
            self.seen.record(Measure::Subscription, began..Instant::now());
            // An outage can begin during the UNSUBSCRIBE, so its wait counts too.
            let began = Instant::now();
            while let Err(error) = connection.unsubscribe(&filter).await {
                self.seen.record_failure(error.into())?;
                connection = self.audience.log_in(device, node, session).await?;
            }
            self.seen.record(Measure::Subscription, began..Instant::now());
            sleep(PROBE_PAUSE).await;
        }
        Ok(())
    }

    async fn poll_readiness(&self, addr: SocketAddr) {
        while *self.stage.borrow() != Stage::Done {
            if timeout(READY_TIMEOUT, api::is_ok(addr, "/ready")).await != Ok(true) {
                self.seen.unready.borrow_mut().insert(addr);
            }
            sleep(PROBE_PAUSE).await;
        }
    }

    /// Resumes a subscriber's session as soon as its connection ends.
    async fn keep_online(&self, mut receiver: Receiver) -> anyhow::Result<Receiver> {
        let mut stage = self.stage.subscribe();
        let others = self.plan.others;
        loop {
            let result = tokio::select! {
                result = &mut receiver.task => result?,
                _ = stage.wait_for(|stage| *stage == Stage::Done) => return Ok(receiver),
            };
            let began = Instant::now();
            let device = receiver.device;
            let (node, measure) = if others.contains(&receiver.node) {
                result.or_else(|error| self.seen.record_failure(error))?;
                (receiver.node, Measure::Login)
            } else {
                result.or_else(|error| error.downcast::<io::Error>().map(drop))?;
                (others[device % others.len()], Measure::MovedLogin)
            };
            receiver = self.audience.receive(device, node, self.audience.resume(device, node).await?);
            self.seen.record(measure, began..Instant::now());
        }
    }
}
