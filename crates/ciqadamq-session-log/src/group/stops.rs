//! Records that this node runs, and turns a long stop of the whole site into a rewind. [`crate::stops`] has the rules.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, sleep_to_tick};
use ciqadamq_core::NodeId;
use ciqadamq_session_state::{Feature, Millis};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Group, TICK};
use crate::protocol::{Call, Reply};
use crate::stops::record::{Record, RecordFile};
use crate::stops::{LongStop, Standing, Survey, Witness};
use crate::{Durability, LogConfig};

const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a decided node checks whether its record is due.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Stops {
    witness: Mutex<Witness>,
    /// `None` if this node keeps no record.
    file: Option<RecordFile>,
}

impl Stops {
    /// `started_at` is the wall time before the store was loaded, which can take long. The caller has locked the store.
    pub(super) fn open(config: &LogConfig, started_at: Millis) -> io::Result<Self> {
        let mut file = (config.durability != Durability::Memory).then(|| RecordFile::beside(&config.path));
        if let Some(unused) = file.take_if(|_| config.long_stop.is_zero()) {
            // The record would grow old while the node runs, and feign a long stop once the check is on again.
            unused.remove()?;
        }
        let record = file.as_ref().map_or(Ok(None), RecordFile::read).unwrap_or_else(|error| {
            tracing::warn!(%error, "the record of this node's last run cannot be read, and is ignored");
            None
        });
        let limit = if file.is_some() { config.long_stop } else { Duration::ZERO };
        Ok(Self { witness: Mutex::new(Witness::new(limit, record, started_at)), file })
    }

    pub(super) fn keeps_record(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn standing(&self) -> Standing {
        self.witness.lock().standing()
    }
}

impl Group {
    pub(super) async fn watch_stops(self: Arc<Self>) {
        let started = Instant::now();
        while !self.records_runs() {
            sleep_to_tick(TICK).await;
        }
        while self.stops.witness.lock().is_undecided() {
            let survey = self.survey_stops().await;
            let length = survey.and_then(|survey| self.stops.witness.lock().review(started.elapsed(), &survey));
            match length {
                Some(length) => self.rewind_after_stop(length).await,
                None => sleep_to_tick(TICK).await,
            }
        }
        let mut has_failed = false;
        loop {
            let record = self.stops.witness.lock().take_due_record(started.elapsed(), self.clock.wall());
            if let Some(record) = record {
                let result = self.write_record(record).await;
                if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                    tracing::warn!(%error, "this node cannot record that it runs, so a restart may renew the epochs");
                }
                has_failed = result.is_err();
            }
            sleep_to_tick(CHECK_EVERY).await;
        }
    }

    /// Makes the next start measure the stop exactly.
    pub(super) async fn record_last_run(&self) {
        let record = self.stops.witness.lock().record(self.clock.wall()).filter(|_| self.records_runs());
        if let Some(record) = record
            && let Err(error) = self.write_record(record).await
        {
            tracing::warn!(%error, "this node could not record the time of its stop");
        }
    }

    /// An earlier release would run without updating the record. So none is written while such a release can open the store.
    fn records_runs(&self) -> bool {
        Feature::LongStops.is_in(self.store().identity().version)
    }

    async fn write_record(&self, record: Record) -> io::Result<()> {
        let Some(file) = self.stops.file.clone() else { return Ok(()) };
        blocking(move || file.write(record)).await
    }

    /// `None` while a node of a cluster does not know the voters.
    async fn survey_stops(&self) -> Option<Survey> {
        let mut others = self.directory_voters();
        let is_voter = others.remove(&self.config.node) || !self.config.is_clustered;
        if !is_voter && others.is_empty() {
            return None;
        }
        let others = join_all(others.into_iter().map(|node| self.standing_of(node))).await;
        Some(Survey { is_leader: is_voter && self.leads(), others })
    }

    async fn standing_of(&self, node: NodeId) -> Option<Standing> {
        match self.transport()?.call(node, None, Call::Standing, SURVEY_TIMEOUT).await {
            Ok(Reply::Standing(standing)) => Some(standing),
            _ => None,
        }
    }

    /// Returns when the driver has dealt with the rewind.
    async fn rewind_after_stop(&self, length: Millis) {
        let stopped_secs = length / 1000;
        tracing::warn!(stopped_secs, "no node has run for a long time, so the disks may be older copies");
        let rewinds = self.rewinds.clone();
        if let Err(error) = blocking(move || rewinds.note()).await {
            // The rewind is pending in memory, and the old record makes the next start decide again.
            tracing::debug!(%error, "the session log could not mark itself as rewound");
        }
        while !self.rewinds.is_settled() {
            sleep_to_tick(TICK).await;
        }
        self.stops.witness.lock().renewed(LongStop { ended_at: self.now(), length });
    }
}
