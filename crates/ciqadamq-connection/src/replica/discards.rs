//! Counts and logs the messages that queues discard, and the requests that the store's limits refuse.

use ciqadamq_core::{LogBudget, excerpt};
use ciqadamq_session_state::{Discard, DiscardCause};
use prometheus::{IntCounterVec, Opts};
use tracing::{info, warn};

pub(crate) struct Discards {
    discarded: IntCounterVec,
    refused: IntCounterVec,
    /// Messages expire and sessions end all the time. Those lines must not use up the others.
    routine_lines: LogBudget,
    loss_lines: LogBudget,
    refusal_lines: LogBudget,
}

impl Discards {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let counters = |name: &str, help: &str| {
            let counters = IntCounterVec::new(Opts::new(name, help), &["holder", "reason"])?;
            // An alert needs a value to compare the first increase with.
            counters.with_label_values(&["group", DiscardCause::BackendFull.as_str()]);
            counters.with_label_values(&["queue", DiscardCause::BackendFull.as_str()]);
            prometheus::Result::Ok(counters)
        };
        Ok(Self {
            discarded: counters("ciqadamq_session_store_discarded_total", "Messages that queues have discarded")?,
            refused: counters("ciqadamq_session_store_limit_reached_total", "Requests that a limit has refused")?,
            routine_lines: LogBudget::new(10, std::time::Duration::from_secs(10)),
            loss_lines: LogBudget::default(),
            refusal_lines: LogBudget::default(),
        })
    }

    pub(crate) fn counters(&self) -> [IntCounterVec; 2] {
        [self.discarded.clone(), self.refused.clone()]
    }

    pub(crate) fn note_discard(&self, discard: &Discard) {
        let Discard { name, count, .. } = discard;
        let holder = discard.holder.as_str();
        let reason = discard.cause.as_str();
        self.discarded.with_label_values(&[holder, reason]).inc_by(*count);
        if is_routine(discard.cause) {
            if let Some(suppressed) = self.routine_lines.spend() {
                info!(holder, name = excerpt(name), reason, count, suppressed, "messages discarded");
            }
        } else if let Some(suppressed) = self.loss_lines.spend() {
            let check = setting_of(discard.cause);
            warn!(holder, name = excerpt(name), reason, count, check, suppressed, "messages discarded");
        }
    }

    /// `holder` and `name` are as in a [`Discard`].
    pub(crate) fn note_refusal(&self, holder: &str, name: &str, cause: DiscardCause) {
        let reason = cause.as_str();
        self.refused.with_label_values(&[holder, reason]).inc();
        if let Some(suppressed) = self.refusal_lines.spend() {
            warn!(holder, name = excerpt(name), reason, check = setting_of(cause), suppressed, "limit reached");
        }
    }
}

/// Whether a client or an operator has asked for it.
fn is_routine(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::Expired | DiscardCause::Ended | DiscardCause::Purged | DiscardCause::Rejected)
}

/// Whether a refusal says something about one user, and nothing about the store.
pub(super) fn is_user_limit(cause: DiscardCause) -> bool {
    matches!(cause, DiscardCause::InputQuota | DiscardCause::AccountFull | DiscardCause::DelayedLimit)
}

pub(super) fn setting_of(cause: DiscardCause) -> Option<&'static str> {
    Some(match cause {
        DiscardCause::QueueFull => "mqtt.max_mqueue_len, mqtt.max_mqueue_bytes",
        DiscardCause::StoreFull | DiscardCause::BackendFull => "mqtt.msg_max_bytes, mqtt.msg_max_msgs",
        DiscardCause::InputQuota => "limits.input_messages_per_user, limits.input_bytes_per_user",
        DiscardCause::AccountFull => "limits.account_bytes, limits.trusted_users",
        DiscardCause::DelayedLimit => "limits.delayed_per_user",
        DiscardCause::Forbidden => "the topic permissions of the queue's creator",
        _ => return None,
    })
}
