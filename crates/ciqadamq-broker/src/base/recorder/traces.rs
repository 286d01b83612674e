//! The running traces of this node. Without one, recording an event costs one atomic load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_core::{NodeId, Trace, TraceBatch, TraceEvent, excerpt};
use parking_lot::{Mutex, RwLock};
use rmqtt::types::Id;
use rmqtt::utils::timestamp_millis;
use thiserror::Error;

const TRACES_MAX: usize = 16;
/// The most events that a trace keeps between two polls. Further ones are only counted.
const EVENTS_MAX: usize = 1000;
/// A trace ends this long after its last poll, so it cannot outlive the node that asked for it.
const LEASE: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
#[error("{TRACES_MAX} traces are running; stop one and try again")]
pub(crate) struct TooManyTraces;

pub(super) struct Traces {
    node: NodeId,
    is_active: AtomicBool,
    running: RwLock<Vec<Running>>,
}

struct Running {
    trace: Trace,
    until: Instant,
    batch: Mutex<TraceBatch>,
}

impl Traces {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, is_active: AtomicBool::new(false), running: RwLock::default() }
    }

    /// Starts or renews a trace, and takes its events.
    pub(super) fn poll(&self, trace: &Trace) -> Result<TraceBatch, TooManyTraces> {
        self.expire(Instant::now());
        let (mut running, until) = (self.running.write(), Instant::now() + LEASE);
        if let Some(known) = running.iter_mut().find(|known| known.trace.id == trace.id) {
            known.until = until;
            return Ok(std::mem::take(known.batch.get_mut()));
        }
        if running.len() >= TRACES_MAX {
            return Err(TooManyTraces);
        }
        running.push(Running { trace: trace.clone(), until, batch: Mutex::default() });
        self.is_active.store(true, Ordering::Relaxed);
        Ok(TraceBatch::default())
    }

    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn record(&self, id: &Id, kind: &str, detail: impl Fn() -> String) {
        if self.is_active() {
            self.push(id, kind, &detail);
        }
    }

    #[cold]
    fn push(&self, id: &Id, kind: &str, detail: &dyn Fn() -> String) {
        let (now, mut has_expired) = (Instant::now(), false);
        for Running { trace, until, batch } in self.running.read().iter() {
            has_expired |= *until <= now;
            if trace.client_id.as_deref().is_none_or(|wanted| *wanted == *id.client_id)
                && trace.username.as_deref().is_none_or(|wanted| id.username.as_deref() == Some(wanted))
            {
                let mut batch = batch.lock();
                if batch.events.len() < EVENTS_MAX {
                    let (at, client_id) = (timestamp_millis(), excerpt(&id.client_id).into());
                    batch.events.push(TraceEvent {
                        at,
                        node: self.node,
                        client_id,
                        kind: kind.into(),
                        detail: detail(),
                    });
                } else {
                    batch.lost += 1;
                }
            }
        }
        if has_expired {
            self.expire(now);
        }
    }

    fn expire(&self, now: Instant) {
        let mut running = self.running.write();
        running.retain(|trace| trace.until > now);
        self.is_active.store(!running.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_limited_in_number_size_and_time() -> Result<(), TooManyTraces> {
        let (traces, phone) = (Traces::new(1), Id::from(1, "phone".into()));
        let trace = |id: usize| Trace { id: id as u64, client_id: Some("phone".into()), username: None };
        (0..TRACES_MAX).try_for_each(|id| traces.poll(&trace(id)).map(drop))?;
        assert!(traces.poll(&trace(TRACES_MAX)).is_err());

        (0..EVENTS_MAX + 3).for_each(|_| traces.record(&phone, "in", String::new));
        let batch = traces.poll(&trace(0))?;
        assert_eq!((batch.events.len(), batch.lost), (EVENTS_MAX, 3));

        traces.expire(Instant::now() + LEASE);
        assert!(!traces.is_active.load(Ordering::Relaxed));
        Ok(())
    }
}
