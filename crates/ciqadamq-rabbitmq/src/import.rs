//! `ciqadamq import rabbitmq`. The command checks the whole file into a [`Plan`], and then sends it to a node in batches.
//!
//! A batch states what its users or its queue should be, not how to change them. Running an import again therefore resumes it.

mod exchanges;
mod notes;
mod plan;
mod queues;
mod report;
mod service;

use ciqadamq_api::import::{
    BindingsStep, ExchangeStep, PolicyStep, QueueStep, StatusStep, Step, UserEntry as Entry, UsersStep,
};
use ciqadamq_core::mqtt_exchange;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

pub(crate) use self::notes::on_file as notes_on_file;
pub use self::plan::{Options, Plan};
use self::queues::QueueOutcome;
use self::report::Kind;
pub use self::report::Report;
use crate::accounts::{CONCURRENT_CHANGES, Effect};
use crate::password::Password;
use crate::queues::{CONCURRENT_BINDINGS, Merged, QueueEntry};

/// A batch ends at this size, which keeps it below [`ciqadamq_api::import::STEP_VALUES_MAX`].
const BATCH_BYTES: usize = 192 * 1024;
/// A plain password must be hashed, so it counts as this many bytes.
const PLAIN_PASSWORD_WEIGHT: usize = BATCH_BYTES / 32;

/// Why an import stopped.
#[derive(Debug, Error)]
pub enum ImportError<E> {
    /// A request failed.
    #[error("{0}")]
    Request(E),
    /// The response is not what this version expects.
    #[error("unexpected response; run the same version as the node")]
    Response(#[from] serde_json::Error),
}

/// The response to [`Step::Status`].
#[derive(Serialize, Deserialize)]
struct Status {
    compatible: bool,
    default_vhost: String,
    /// A note on how the node's HTTP authentication service treats imported users. `None` without such a service.
    service_note: Option<String>,
    /// The settings that the node needs in order to behave like RabbitMQ 3. `None` from a node that does not report
    /// them.
    #[serde(default)]
    lacks_for_version_3: Option<Vec<String>>,
    /// The next page of the RabbitMQ users that the broker has. Empty at the end.
    users: Vec<String>,
}

/// A node's result for one user.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Done { effect: Effect, has_own_userid: bool },
    Native,
    Invalid(String),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PolicyOutcome {
    Done(Effect),
    Refused(String),
}

impl Plan {
    /// Imports the users, exchanges, queues, bindings and policies. `post` sends a body to `/api/v1/import/rabbitmq`;
    /// `progress` receives the number of finished users and their total.
    pub async fn run<E>(
        mut self,
        post: impl AsyncFn(&Value) -> Result<Value, E>,
        mut progress: impl FnMut(usize, usize),
    ) -> Result<Report, ImportError<E>> {
        self.compare_with_node(&post).await?;
        let Self { options, entries, exchanges, queues, bindings, policies, mut report, .. } = self;
        let mut done = 0;
        while done < entries.len() {
            let batch = next_batch(&entries[done..])?;
            let Options { dry_run, vhost, userid_pattern, .. } = options.clone();
            let step = Step::Apply(UsersStep { dry_run, vhost, userid_pattern, users: batch.to_vec() });
            let outcomes: Vec<Outcome> = call(&post, &step).await?;
            batch.iter().zip(outcomes).for_each(|(entry, outcome)| report.count(&entry.name, outcome));
            done += batch.len();
            progress(done, entries.len());
        }
        for exchange in exchanges {
            let name = exchange.name.clone();
            let step =
                Step::Exchange(ExchangeStep { dry_run: options.dry_run, vhost: options.vhost.clone(), exchange });
            report.exchanges.count(&name, call(&post, &step).await?);
        }
        for queue in &queues {
            report.queues.count(&queue.name, import_queue(&post, &options, queue).await?);
        }
        for batch in bindings.chunks(CONCURRENT_BINDINGS) {
            let step = Step::Bindings(BindingsStep {
                dry_run: options.dry_run,
                vhost: options.vhost.clone(),
                bindings: batch.to_vec(),
            });
            let outcomes: Vec<QueueOutcome> = call(&post, &step).await?;
            batch.iter().zip(outcomes).for_each(|(binding, outcome)| report.count_binding(binding, outcome));
        }
        // Import the policies last. A policy can dead-letter messages at once, so their exchanges and bindings must
        // exist.
        let mut policies = policies.into_iter();
        while let Some(policy) = policies.next() {
            let has_more = policies.len() > 0;
            let name = policy.name.clone();
            let step =
                Step::Policy(PolicyStep { dry_run: options.dry_run, vhost: options.vhost.clone(), policy, has_more });
            report.count_policy(&name, call(&post, &step).await?);
        }
        Ok(report)
    }

    /// Reports the node's users that the file lacks, and settings that do not fit the import.
    async fn compare_with_node<E>(
        &mut self,
        post: &impl AsyncFn(&Value) -> Result<Value, E>,
    ) -> Result<(), ImportError<E>> {
        let page = |after| Step::Status(StatusStep { after, mqtt_exchange: Some(mqtt_exchange().into()) });
        let mut status: Status = call(post, &page(None)).await?;
        self.report.notes.extend(notes::on_settings(&status, &self.options.vhost));
        self.report.notes.extend(status.service_note.take());
        if self.is_version_3 {
            self.report.notes.extend(notes::on_version_3(&status));
        }
        while !status.users.is_empty() {
            for name in &status.users {
                if self.entries.binary_search_by(|entry| entry.name.cmp(name)).is_err() {
                    let remedy = "If it was deleted in RabbitMQ, run `ciqadamq users delete USER`.";
                    self.report.add(Kind::Notice, name, "exists on the broker but not in the file", remedy);
                }
            }
            status = call(post, &page(status.users.pop())).await?;
        }
        Ok(())
    }
}

/// Imports a queue, and sends its bindings in batches.
async fn import_queue<E>(
    post: &impl AsyncFn(&Value) -> Result<Value, E>,
    options: &Options,
    entry: &QueueEntry,
) -> Result<QueueOutcome, ImportError<E>> {
    let mut keys = entry.bindings.iter().cloned().peekable();
    let mut total = Merged::default();
    loop {
        let bindings = keys.by_ref().take(CONCURRENT_BINDINGS).collect();
        let queue = QueueEntry {
            name: entry.name.clone(),
            settings: entry.settings.clone(),
            dead_letter_exchange: entry.dead_letter_exchange.clone(),
            dead_letter_key: entry.dead_letter_key.clone(),
            options: entry.options,
            bindings,
        };
        let step = Step::Queue(QueueStep { dry_run: options.dry_run, vhost: options.vhost.clone(), queue });
        let part = match call(post, &step).await? {
            QueueOutcome::Done(part) => part,
            refusal => return Ok(refusal),
        };
        total.is_created |= part.is_created;
        total.differs_in = part.differs_in;
        total.new_bindings += part.new_bindings;
        if keys.peek().is_none() {
            return Ok(QueueOutcome::Done(total));
        }
    }
}

async fn call<T: DeserializeOwned, E>(
    post: &impl AsyncFn(&Value) -> Result<Value, E>,
    step: &Step,
) -> Result<T, ImportError<E>> {
    let response = post(&serde_json::to_value(step)?).await.map_err(ImportError::Request)?;
    Ok(serde_json::from_value(response)?)
}

fn next_batch(entries: &[Entry]) -> serde_json::Result<&[Entry]> {
    let mut bytes = 0;
    for (count, entry) in entries.iter().enumerate() {
        if count == CONCURRENT_CHANGES || bytes >= BATCH_BYTES {
            return Ok(&entries[..count]);
        }
        bytes += serde_json::to_vec(entry)?.len();
        bytes += if matches!(entry.password, Password::Plain { .. }) { PLAIN_PASSWORD_WEIGHT } else { 0 };
    }
    Ok(entries)
}
