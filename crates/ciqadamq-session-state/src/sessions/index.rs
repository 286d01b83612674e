//! What is derived from the sessions and groups: the indexes by name, the counts and the timers.

use crate::state::{Data, Index};
use crate::timers::Timer;

/// Brings the counts and the timers of the changed sessions and groups up to date.
pub(crate) fn recount_sessions(data: &mut Data, Index { timers, counts, .. }: &mut Index) {
    let Data { sessions, shares, input, .. } = data;
    sessions.take_differences(timers, |id| Timer::Session(*id), |change| counts.change_session(change));
    shares.edit().take_differences(timers, |id| Timer::Share(*id), |change| counts.change_share(input, change));
}
