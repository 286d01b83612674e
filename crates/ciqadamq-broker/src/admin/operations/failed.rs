//! Lists, retries and deletes the failing and the parked messages of a work queue.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{FailedAction, FailedMessage, FailedPage, FailedState, OperationError, QueueQuery};
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_state::{Feature, GroupChange, GroupSummary, Operation, State, SubscriptionKey};
use tracing::warn;

use super::groups::commit;
use super::lanes;
use super::queues::{load_page, to_read};
use crate::admin::connections::Connections;
use crate::base::env::Env;
use crate::replica::Replica;

/// The most messages that one entry of the log handles.
const BATCH: usize = 1000;
const ALARM_TICK: Duration = Duration::from_millis(100);

pub(super) async fn read(
    connections: &Connections,
    key: &SubscriptionKey,
    wanted: FailedState,
    query: QueueQuery,
) -> Result<Option<FailedPage>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let found = replica.read(|state| {
        let (id, status) = state.share(key).zip(state.work_status(key))?;
        let selected = state.failed_messages(id, wanted, 0).skip(query.skip).take(query.limit);
        let (failures, deliveries): (Vec<_>, Vec<_>) =
            selected.filter_map(|failed @ (number, _)| Some((failed, state.work_message(id, number)?))).unzip();
        let mut from_start = query;
        from_start.skip = 0;
        let total = if wanted == FailedState::Parked { status.parked } else { status.failing };
        Some((total, failures, to_read(replica, deliveries.into_iter(), from_start)))
    });
    let Some((total, failures, stored)) = found else { return Ok(None) };
    let loaded = load_page(connections, total, &stored, query).await?.messages;
    let messages = failures.into_iter().zip(&stored).zip(loaded).map(|(((id, failure), stored), mut message)| {
        message.is_in_flight = stored.delivery.is_shared();
        FailedMessage { id, sender: stored.delivery.sender().map(Into::into), failure, message }
    });
    Ok(Some(FailedPage { total, messages: messages.collect() }))
}

/// Handles one message, or all that are in the queue now. Returns their number, or `None` without such a work queue.
pub(super) async fn handle(
    replica: &Replica,
    key: &SubscriptionKey,
    wanted: FailedState,
    only: Option<u64>,
    action: FailedAction,
) -> Result<Option<usize>, OperationError> {
    replica.refresh().await?;
    if replica.read(|state| state.work_status(key)).is_none() {
        return Ok(None);
    }
    let (mut after, last) = only.map_or((0, replica.read(State::last_id)), |number| (number.saturating_sub(1), number));
    let mut handled = 0;
    loop {
        let numbers: Vec<_> = replica.read(|state| {
            let failed = state.share(key).into_iter().flat_map(|id| state.failed_messages(id, wanted, after));
            failed.map(|(number, _)| number).take_while(|number| *number <= last).take(BATCH).collect()
        });
        let Some(&newest) = numbers.last() else { return Ok(Some(handled)) };
        after = newest;
        let change = Box::new(GroupChange::HandleFailed(wanted, action, numbers));
        handled += commit(replica, Operation::ChangeGroup(key.clone(), change)).await?.handled_messages().unwrap_or(0);
    }
}

/// Retries all failing messages at the end of each memory alarm. Runs until it is cancelled.
///
/// An alarm pauses the publishes of workers, so their messages return. The lanes would then wait for up to 15 minutes.
pub(crate) async fn retry_after_alarms(env: Arc<Env>, replica: Arc<Replica>) {
    loop {
        for awaited in [true, false] {
            while env.alarm().is_on() != awaited {
                sleep_to_tick(ALARM_TICK).await;
            }
        }
        let keys: Vec<_> = replica.read(|state| {
            let is_delayed = |group: &GroupSummary<'_>| {
                let has_lane =
                    || state.share(group.key).is_some_and(|id| state.delayed_lanes(id, None).next().is_some());
                group.work.is_some_and(|work| work.failing > 0 || has_lane())
            };
            state.groups_after(None).filter(is_delayed).map(|group| group.key.clone()).collect()
        });
        for key in keys {
            if let Err(error) = retry_all(&replica, &key).await {
                warn!(%error, "a work queue's failing messages keep their waits after the memory alarm");
            }
        }
    }
}

/// A lane may also wait for messages that have expired.
async fn retry_all(replica: &Replica, key: &SubscriptionKey) -> Result<(), OperationError> {
    handle(replica, key, FailedState::Failing, None, FailedAction::Retry).await?;
    if Feature::LaneChanges.is_in(replica.log.version()) {
        lanes::resume(replica, key, None).await?;
    }
    Ok(())
}
