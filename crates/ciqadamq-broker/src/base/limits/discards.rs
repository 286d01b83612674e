//! Counts, logs and remembers the messages that queues discard, and the requests that the store's limits refuse.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_core::{LineBudgets, LogBudget, excerpt};
use ciqadamq_metric_table::{self as table, Metric};
use ciqadamq_session_state::{Discard, DiscardCause, Limits, State};
use prometheus::IntCounterVec;
use tracing::{info, warn};

use crate::base::limits::Limit;
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incidents, Severity};
use crate::base::limits::significance::{Significance, significance_of};

/// The reason of the loss of a message that only an ended group would have taken for the backend.
pub(crate) const NO_BACKEND: &str = "no_backend";
/// The reason of the loss of a message that reaches nobody on one of `acl.publish_topics`.
pub(crate) const NO_SUBSCRIBER: &str = "no_subscriber";
/// The reason of the loss of a message that the backend has refused with its PUBACK or PUBREC.
pub(crate) const FAILURE_CODE: &str = "failure_code";

pub(crate) struct Discards {
    pub(crate) incidents: Arc<Incidents>,
    limits: Limits,
    discarded: IntCounterVec,
    refused: IntCounterVec,
    refusals: AtomicU64,
    lost: IntCounterVec,
    /// The budget for log lines about routine discards. It is low, because messages expire and sessions end all the
    /// time.
    routine_lines: LogBudget,
    lines: LineBudgets,
}

impl Discards {
    pub(crate) fn new(limits: Limits) -> prometheus::Result<Self> {
        let counters = |metric: Metric<IntCounterVec>| {
            let counters = metric.create()?;
            // Create these series at 0, because an alert needs a value to compare the first increase with.
            counters.with_label_values(&["group", DiscardCause::BackendFull.as_str()]);
            counters.with_label_values(&["queue", DiscardCause::BackendFull.as_str()]);
            prometheus::Result::Ok(counters)
        };
        let lost = table::BACKEND_LOST_TOTAL.create()?;
        lost.with_label_values(&[NO_BACKEND]);
        Ok(Self {
            incidents: Arc::default(),
            limits,
            discarded: counters(table::SESSION_STORE_DISCARDED_TOTAL)?,
            refused: counters(table::SESSION_STORE_LIMIT_REACHED_TOTAL)?,
            refusals: AtomicU64::new(0),
            lost,
            routine_lines: LogBudget::new(10, Duration::from_secs(10)),
            lines: LineBudgets::default(),
        })
    }

    pub(crate) fn counters(&self) -> [IntCounterVec; 3] {
        [self.discarded.clone(), self.refused.clone(), self.lost.clone()]
    }

    fn limits_in(&self, state: &State) -> Limits {
        state.limits().unwrap_or(self.limits)
    }

    /// The number of refusals since the start.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    pub(crate) fn note_discard(&self, state: &State, discard: &Discard) {
        let Discard { name, count, cause, .. } = discard;
        let kind = discard.holder.as_str();
        let reason = cause.as_str();
        self.discarded.with_label_values(&[kind, reason]).inc_by(*count);
        match significance_of(state, &self.limits_in(state), discard) {
            Significance::Routine => {
                if let Some(suppressed) = self.routine_lines.spend() {
                    info!(holder = kind, name = excerpt(name), reason, count, suppressed, "messages discarded");
                }
            }
            Significance::Expected => drop(self.warn_of_discard(state, discard)),
            Significance::Crowding => {
                // One entry stands for all devices, which would otherwise fill the list.
                let limit =
                    self.warn_of_discard(state, discard).map(|limit| Limit { known_name: String::new(), ..limit });
                self.incidents.note(Severity::Loss, &Holder::store(), reason, *count, limit);
            }
            Significance::UserLoss => {
                let limit = self.warn_of_discard(state, discard);
                self.incidents.note(Severity::Loss, &Holder::new(discard.holder, name), reason, *count, limit);
            }
            Significance::BackendLoss(holder) => {
                self.warn_of_discard(state, discard);
                // The devices' losses may have spent the log's budget, and must not hide this one.
                self.list_backend_loss(
                    &holder,
                    reason,
                    *count,
                    Limit::describe(state, &self.limits_in(state), &holder, *cause),
                );
            }
        }
    }

    /// Notes a loss of the backend's messages that [`Self::note_discard`] cannot recognize.
    pub(crate) fn note_backend_loss(&self, holder: &Holder, reason: &'static str, count: u64) {
        self.note_described_loss(holder, reason, count, Limit { known_name: holder.name.clone(), ..Limit::default() });
    }

    /// Like [`Self::note_backend_loss`], with details for the list of problems.
    pub(crate) fn note_described_loss(&self, holder: &Holder, reason: &'static str, count: u64, details: Limit) {
        if let Some(suppressed) = self.lines.spend_about(reason, &holder.name) {
            let name = excerpt(&holder.name);
            warn!(holder = holder.kind, name, reason, count, suppressed, "the backend has lost messages");
        }
        self.list_backend_loss(holder, reason, count, details);
    }

    pub(crate) fn note_refusal(&self, state: &State, holder: &Holder, cause: DiscardCause) {
        let kind = holder.kind.as_str();
        let reason = cause.as_str();
        self.refused.with_label_values(&[kind, reason]).inc();
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let limit = self.lines.spend_about((kind, reason), &holder.name).map(|suppressed| {
            let limit = Limit::describe(state, &self.limits_in(state), holder, cause);
            warn!(
                holder = kind,
                name = excerpt(&limit.known_name),
                queue = limit.queue.as_ref().map(|queue| excerpt(&queue.name)),
                reason,
                limit = limit.text,
                check = limit.setting,
                suppressed,
                "limit reached"
            );
            limit
        });
        self.incidents.note(Severity::Refusal, holder, reason, 1, limit);
    }

    /// Warns that a limit will soon refuse a user for this cause.
    pub(crate) fn note_near_limit(&self, state: &State, user: &Holder, cause: DiscardCause) {
        let limit = self.lines.spend_about(cause.as_str(), &user.name).map(|suppressed| {
            let limit = Limit::describe(state, &self.limits_in(state), user, cause);
            let name = excerpt(&limit.known_name);
            warn!(
                holder = user.kind,
                name,
                limit = limit.text,
                check = limit.setting,
                suppressed,
                "limit nearly reached"
            );
            limit
        });
        self.incidents.note(Severity::Warning, user, cause.as_str(), 1, limit);
    }

    fn list_backend_loss(&self, holder: &Holder, reason: &str, count: u64, limit: Limit) {
        self.lost.with_label_values(&[reason]).inc_by(count);
        self.incidents.note(Severity::Loss, holder, reason, count, Some(limit));
    }

    /// Returns the limit that the line names, or `None` if the log's budget is spent.
    fn warn_of_discard(&self, state: &State, discard: &Discard) -> Option<Limit> {
        let (kind, reason) = (discard.holder.as_str(), discard.cause.as_str());
        let suppressed = self.lines.spend_about((kind, reason), &discard.name)?;
        let limit =
            Limit::describe(state, &self.limits_in(state), &Holder::new(discard.holder, &discard.name), discard.cause);
        warn!(
            holder = kind,
            name = excerpt(&limit.known_name),
            reason,
            count = discard.count,
            limit = limit.text,
            check = limit.setting,
            suppressed,
            "messages discarded"
        );
        Some(limit)
    }
}

/// Whether a refusal says something about one user, and nothing about the store.
pub(crate) fn is_user_limit(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::InputQuota | DiscardCause::AccountFull | DiscardCause::DelayedLimit)
}
