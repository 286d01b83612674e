//! Counts, logs and remembers the messages that queues discard, and the requests that the store's limits refuse.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{LineBudgets, LogBudget, excerpt};
use ciqadamq_session_state::{Discard, DiscardCause, HolderKind, Limits, State, SubscriptionKey};
use prometheus::{IntCounterVec, Opts};
use tracing::{info, warn};

use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incidents, Severity};
use crate::base::limits::{Limit, is_limited_by_store};

pub(crate) struct Discards {
    pub(crate) incidents: Arc<Incidents>,
    limits: Limits,
    discarded: IntCounterVec,
    refused: IntCounterVec,
    /// The budget for log lines about routine discards. It is low, because messages expire and sessions end all the
    /// time.
    routine_lines: LogBudget,
    lines: LineBudgets,
}

impl Discards {
    pub(crate) fn new(limits: Limits) -> prometheus::Result<Self> {
        let counters = |name: &str, help: &str| {
            let counters = IntCounterVec::new(Opts::new(name, help), &["holder", "reason"])?;
            // Create these series at 0, because an alert needs a value to compare the first increase with.
            counters.with_label_values(&["group", DiscardCause::BackendFull.as_str()]);
            counters.with_label_values(&["queue", DiscardCause::BackendFull.as_str()]);
            prometheus::Result::Ok(counters)
        };
        Ok(Self {
            incidents: Arc::default(),
            limits,
            discarded: counters("ciqadamq_session_store_discarded_total", "Messages that queues have discarded")?,
            refused: counters("ciqadamq_session_store_limit_reached_total", "Requests that a limit has refused")?,
            routine_lines: LogBudget::new(10, Duration::from_secs(10)),
            lines: LineBudgets::default(),
        })
    }

    pub(crate) fn counters(&self) -> [IntCounterVec; 2] {
        [self.discarded.clone(), self.refused.clone()]
    }

    pub(crate) fn note_discard(&self, state: &State, discard: &Discard) {
        let Discard { name, count, cause, .. } = discard;
        let kind = discard.holder.as_str();
        let reason = cause.as_str();
        self.discarded.with_label_values(&[kind, reason]).inc_by(*count);
        if is_routine(*cause) && !is_expired_input(state, discard) {
            if let Some(suppressed) = self.routine_lines.spend() {
                info!(holder = kind, name = excerpt(name), reason, count, suppressed, "messages discarded");
            }
            return;
        }
        let holder = Holder::new(discard.holder, name);
        let limit = self.lines.spend_about((kind, reason), name).map(|suppressed| {
            let limit = Limit::describe(state, &self.limits, &holder, *cause);
            warn!(
                holder = kind,
                name = excerpt(&limit.known_name),
                reason,
                count,
                limit = limit.text,
                check = limit.setting,
                suppressed,
                "messages discarded"
            );
            limit
        });
        if matches!(discard.holder, HolderKind::Group | HolderKind::Queue) && !is_declared(*cause) {
            self.incidents.note(Severity::Loss, &holder, reason, *count, limit);
        } else if *cause == DiscardCause::QueueFull && is_limited_by_store(state, &self.limits, &holder) {
            // One entry stands for all devices, which would otherwise fill the list.
            let limit = limit.map(|limit| Limit { known_name: String::new(), ..limit });
            self.incidents.note(Severity::Loss, &Holder::store(), reason, *count, limit);
        }
    }

    pub(crate) fn note_refusal(&self, state: &State, holder: &Holder, cause: DiscardCause) {
        let kind = holder.kind.as_str();
        let reason = cause.as_str();
        self.refused.with_label_values(&[kind, reason]).inc();
        let limit = self.lines.spend_about((kind, reason), &holder.name).map(|suppressed| {
            let limit = Limit::describe(state, &self.limits, holder, cause);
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
            let limit = Limit::describe(state, &self.limits, user, cause);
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
}

/// Whether a discard is routine, because a client or an operator has asked for it.
fn is_routine(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::Expired | DiscardCause::Ended | DiscardCause::Purged | DiscardCause::Rejected)
}

/// Whether messages have expired in one of the backend's groups, which held their only copies.
fn is_expired_input(state: &State, discard: &Discard) -> bool {
    let is_backend = |(name, filter): (&str, &str)| {
        let id = state.share(&SubscriptionKey { filter: filter.into(), share: Some(name.into()) });
        id.and_then(|id| state.shared_queue(id)).is_some_and(|group| group.is_backend)
    };
    let has_expired_in_group = discard.cause == DiscardCause::Expired && discard.holder == HolderKind::Group;
    has_expired_in_group && discard.name.split_once('/').is_some_and(is_backend)
}

/// Whether the queue's own arguments call for the discard.
fn is_declared(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::LengthLimit | DiscardCause::DeliveryLimit)
}

/// Whether a refusal says something about one user, and nothing about the store.
pub(crate) fn is_user_limit(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::InputQuota | DiscardCause::AccountFull | DiscardCause::DelayedLimit)
}
