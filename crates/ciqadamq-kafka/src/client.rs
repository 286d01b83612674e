//! The workers that run librdkafka's clients.

pub(crate) mod consumer;
mod first_start;
mod group;
mod probe;
pub(crate) mod producer;
pub(crate) mod trial;
mod watch;
mod writer;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_broker::BridgeReporter;
use ciqadamq_core::{LineBudgets, watched};
use parking_lot::Mutex;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, ClientContext};
use tracing::{debug, warn};

use crate::metrics::Counters;
use crate::properties::Effective;
use crate::status::{Part, Status, Trouble};

/// How soon a worker notices a drain, the loss of the quorum, or a queue without a consumer.
const TICK: Duration = Duration::from_millis(100);
/// The pause before a client that has failed is replaced.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const LOG_LINES_PER_MINUTE: u32 = 10;

/// What the workers of both directions have.
pub(crate) struct Worker {
    bridge: String,
    node: u64,
    counters: Counters,
    reporter: BridgeReporter,
    status: Mutex<Status>,
    is_stopped: Arc<AtomicBool>,
    log: LineBudgets,
}

impl Worker {
    pub(crate) fn new(
        bridge: &str,
        node: u64,
        counters: Counters,
        reporter: BridgeReporter,
        is_stopped: Arc<AtomicBool>,
    ) -> Self {
        Self {
            bridge: bridge.into(),
            node,
            counters,
            reporter,
            status: Mutex::default(),
            is_stopped,
            log: LineBudgets::new(LOG_LINES_PER_MINUTE, Duration::from_secs(60)),
        }
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Reports the ignored properties, and begins to keep the worker's row in the list of problems up to date.
    fn start(self: &Arc<Self>, properties: Effective, trial: watch::Trial) {
        if !properties.ignored.is_empty() {
            let properties = properties.ignored.join(", ");
            warn!(bridge = self.bridge, properties, "the Kafka bridge sets these properties itself; remove them");
        }
        tokio::spawn(watched("the state of a Kafka client", watch::run(Arc::downgrade(self), properties, trial)));
    }

    fn note(&self, part: Part, trouble: Trouble) {
        self.status.lock().note(part, trouble, Instant::now());
    }

    fn clear(&self, part: Part) {
        self.status.lock().clear(part);
    }

    /// For an error that a client reports by itself.
    fn report_error(&self, error: &KafkaError, reason: &str) {
        if let Some(trouble) = watch::connection_trouble(error) {
            self.note(Part::Connection, trouble);
        }
        self.report_retry(error.rdkafka_error_code().map(|code| code as i32), reason);
    }

    /// For a client that was not created.
    fn report_properties(&self, problem: String) {
        self.report_failure(&problem);
        self.note(Part::Connection, Trouble::Properties(problem));
    }

    /// Counts records that are lost. `setting` is what the operator should check.
    fn report_skipped(&self, count: u64, reason: &'static str, setting: &'static str) {
        self.counters.skipped.inc_by(count);
        self.reporter.note_loss(count, reason, setting);
    }

    /// Logs a line of librdkafka. A failed connection is also an error, and the gapless guarantee is not the operator's choice.
    fn relay(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        let is_minor = matches!(level, RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug);
        if is_minor || facility == "FAIL" || facility == "CONFWARN" && text.contains("enable.gapless.guarantee") {
            debug!(bridge = self.bridge, facility, text, "librdkafka reports");
        } else if let Some(suppressed) = self.log.spend_for(facility) {
            warn!(bridge = self.bridge, facility, text, suppressed, "librdkafka reports");
        }
    }

    /// For a failure that loses nothing.
    #[track_caller]
    fn report_failure(&self, reason: impl Display) {
        self.report_retry(None, reason);
    }

    /// Each caller and each of librdkafka's error codes has its own rate limit.
    #[track_caller]
    fn report_retry(&self, code: Option<i32>, reason: impl Display) {
        self.counters.errors.inc();
        if let Some(suppressed) = self.log.spend_for(code) {
            warn!(bridge = self.bridge, %reason, suppressed, "the Kafka bridge will try again");
        }
    }
}

fn create<C: ClientContext, T: FromClientConfigAndContext<C>>(properties: &Effective, context: C) -> Result<T, String> {
    let mut config = ClientConfig::new();
    for (name, value) in properties.iter() {
        config.set(name, value);
    }
    config.set_log_level(RDKafkaLogLevel::Info).create_with_context(context).map_err(describe)
}

/// Why a client was not created. The text names a property, but never its value.
fn describe(error: KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, _, name, _) => format!("unknown or invalid Kafka property `{name}`"),
        KafkaError::ClientCreation(reason) => format!("librdkafka refuses the properties: {reason}"),
        other => other.to_string(),
    }
}
