//! Keeps a worker's row in the list of problems up to date.
//!
//! librdkafka reports a failed connection, but not the next one that succeeds. So a client of its own asks Kafka for its
//! metadata, at the start and for as long as the connection has a trouble.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, DeliveryResult, Producer as _, ProducerContext};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{Worker, create};
use crate::properties::Effective;
use crate::status::{Part, Trouble};

const INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_WAIT: Duration = Duration::from_secs(8);
/// How long the errors of a failed check are collected.
const ERRORS_WAIT: Duration = Duration::from_millis(100);

/// Finds what librdkafka has against the properties of the worker's kind of client.
pub(super) type Trial = fn(&Effective) -> Vec<String>;

/// Ends after the worker.
pub(super) async fn run(worker: Weak<Worker>, properties: Effective, trial: Trial) {
    let properties = Arc::new(properties);
    let start_check = || {
        let properties = properties.clone();
        spawn_blocking(move || check(&properties, trial))
    };
    let mut running = Some(start_check());
    loop {
        sleep(INTERVAL).await;
        let Some(worker) = worker.upgrade() else { return };
        if let Some(finished) = running.take_if(|running| running.is_finished()) {
            match finished.await {
                Ok(Ok(())) => worker.clear(Part::Connection),
                Ok(Err(trouble)) => worker.note(Part::Connection, trouble),
                // The check has panicked, which says nothing about Kafka.
                Err(_) => {}
            }
        } else if running.is_none() && worker.status.lock().is_troubled(Part::Connection) {
            running = Some(start_check());
        }
        match worker.status.lock().listed(Instant::now()) {
            Some(trouble) => worker.reporter.set_fault(&trouble.fact(), trouble.remedy()),
            None => worker.reporter.clear_fault(),
        }
    }
}

/// The trouble that an error of a client shows, if that is about its connection.
pub(super) fn connection_trouble(error: &KafkaError) -> Option<Trouble> {
    match error.rdkafka_error_code()? {
        Code::Authentication | Code::SaslAuthenticationFailed | Code::UnsupportedSASLMechanism => Some(Trouble::Login),
        Code::SSL => Some(Trouble::Tls),
        Code::AllBrokersDown | Code::BrokerTransportFailure | Code::Resolve => Some(Trouble::Unreachable),
        _ => None,
    }
}

fn check(properties: &Effective, trial: Trial) -> Result<(), Trouble> {
    let problems = trial(properties);
    if !problems.is_empty() {
        return Err(Trouble::Properties(problems.join("; ")));
    }
    let client: BaseProducer<Errors> = create(properties, Errors::default()).map_err(Trouble::Properties)?;
    if client.client().fetch_metadata(None, RESPONSE_WAIT).is_ok() {
        return Ok(());
    }
    client.poll(ERRORS_WAIT);
    Err(client.context().0.lock().clone().unwrap_or(Trouble::Unreachable))
}

/// Remembers why a check has failed, if Kafka has responded at all. The worker's own client logs the errors.
#[derive(Default)]
struct Errors(Mutex<Option<Trouble>>);

impl ClientContext for Errors {
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}

    fn error(&self, error: KafkaError, _: &str) {
        if let Some(trouble) = connection_trouble(&error).filter(|trouble| *trouble != Trouble::Unreachable) {
            *self.0.lock() = Some(trouble);
        }
    }
}

impl ProducerContext for Errors {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}
