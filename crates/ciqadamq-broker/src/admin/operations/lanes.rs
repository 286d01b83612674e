//! Lists, resumes and empties the lanes of a work queue.

use ciqadamq_core::{LaneChoice, OperationError, Page, WorkLane};
use ciqadamq_session_state::{GroupChange, LaneStatus, Operation, State, SubscriptionKey, lane_of_sender};

use super::groups::commit;
use crate::admin::connections::Connections;
use crate::front::bridges::Interruption;
use crate::replica::Replica;
use crate::replica::content::Stored;

/// The most lanes or messages that one entry of the log handles.
const BATCH: usize = 1000;

pub(super) async fn read(
    connections: &Connections,
    key: &SubscriptionKey,
    only: Option<&LaneChoice>,
    (after, limit): (Option<u64>, usize),
) -> Result<Option<Page<WorkLane>>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let found = replica.read(|state| {
        let (id, _) = state.share(key).zip(state.work_status(key))?;
        let numbers = select(state, key, only, after, limit.saturating_add(1));
        let next = numbers.get(limit).and(numbers[..limit.min(numbers.len())].last()).map(|last| WorkLane::name(*last));
        let with_content = |mut lane: LaneStatus| {
            let first = lane.first.take().filter(|_| lane.sender.is_none());
            (lane, first.map(|first| Stored::new(&replica.log, first)))
        };
        let lanes = numbers.into_iter().take(limit).filter_map(|lane| state.lane_status(id, lane));
        Some((lanes.map(with_content).collect::<Vec<_>>(), next))
    });
    let Some((found, next)) = found else { return Ok(None) };
    let mut lanes = Vec::new();
    for (status, first) in found {
        let mut lane = WorkLane {
            id: status.id,
            sender: status.sender.as_deref().map(Into::into),
            messages: status.messages,
            retry_at: status.retry_at,
            ..WorkLane::default()
        };
        // Only the content has the topic. One message at a time limits the memory.
        let loaded = connections.sessions().contents().load(first.as_slice()).await?;
        lane.topic = loaded.first().map(|delivery| delivery.message.publish.topic.to_string());
        lanes.push(lane);
    }
    Ok(Some(Page::new(lanes, next)))
}

/// Ends the wait of one lane, or of all. Returns the number that were waiting, or `None` without such a work queue.
pub(super) async fn resume(
    replica: &Replica,
    key: &SubscriptionKey,
    only: Option<&LaneChoice>,
) -> Result<Option<usize>, OperationError> {
    replica.refresh().await?;
    if replica.read(|state| state.work_status(key)).is_none() {
        return Ok(None);
    }
    let lanes = replica.read(|state| select(state, key, only, None, usize::MAX));
    change_in_batches(replica, key, &lanes, GroupChange::ResumeLanes).await.map(Some)
}

/// Deletes the messages that a lane has now, and its failed ones. Returns their number, or `None` without such a work queue.
///
/// Do not cancel the call.
pub(super) async fn empty(
    connections: &Connections,
    key: &SubscriptionKey,
    choice: &LaneChoice,
) -> Result<Option<usize>, OperationError> {
    let replica = connections.started()?.replica();
    replica.refresh().await?;
    let lane = number_of(choice);
    let found = replica.read(|state| {
        let (id, _) = state.share(key).zip(state.work_status(key))?;
        let is_held = state.held_by_reader(id).any(|held| held.work_lane() == Some(lane));
        Some((state.messages_of_lane(id, lane).collect::<Vec<_>>(), is_held))
    });
    let Some((numbers, is_held)) = found else { return Ok(None) };
    // The reader of an HTTP group would still send the messages that it holds.
    let _interruption = if is_held { Some(Interruption::begin(connections.restored.get()?, key).await?) } else { None };
    change_in_batches(replica, key, &numbers, |numbers| GroupChange::EmptyLane(lane, numbers)).await.map(Some)
}

/// The work queues that have messages of a user, each as `NAME/FILTER` with their number.
pub(super) fn queues_with_sender(state: &State, userid: &str) -> Vec<(String, usize)> {
    let lane = lane_of_sender(userid);
    let queues = state.groups_after(None).filter(|group| group.work.is_some());
    let counted = queues.filter_map(|group| {
        let count = state.messages_of_lane(state.share(group.key)?, lane).count();
        (count > 0).then(|| (format!("{}/{}", group.key.share.as_deref().unwrap_or_default(), group.key.filter), count))
    });
    counted.collect()
}

async fn change_in_batches(
    replica: &Replica,
    key: &SubscriptionKey,
    numbers: &[u64],
    change: impl Fn(Vec<u64>) -> GroupChange,
) -> Result<usize, OperationError> {
    let mut handled = 0;
    for batch in numbers.chunks(BATCH) {
        let operation = Operation::ChangeGroup(key.clone(), Box::new(change(batch.to_vec())));
        handled += commit(replica, operation).await?.handled_messages().unwrap_or(0);
    }
    Ok(handled)
}

/// The chosen lane, or else those that a failure delays.
fn select(
    state: &State,
    key: &SubscriptionKey,
    only: Option<&LaneChoice>,
    after: Option<u64>,
    limit: usize,
) -> Vec<u64> {
    match only {
        Some(choice) => vec![number_of(choice)],
        None => state.share(key).into_iter().flat_map(|id| state.delayed_lanes(id, after)).take(limit).collect(),
    }
}

fn number_of(choice: &LaneChoice) -> u64 {
    match choice {
        LaneChoice::Id(id) => *id,
        LaneChoice::Sender(userid) => lane_of_sender(userid),
    }
}
