//! What a connection tells its queues: how many messages it has room for, the priority of its consumers, and which
//! messages it has settled.

use std::collections::BTreeMap;

use ciqadamq_core::ConsumerRank;

use super::channel::Channel;
use super::consumers::Consumer;
use super::{Connection, Ending};

/// What the broker must be told.
#[derive(Default)]
pub(crate) struct Flow {
    /// The new limit of each queue.
    pub(crate) credits: Vec<(u64, u64)>,
    pub(crate) ranks: Vec<(u64, ConsumerRank)>,
    pub(crate) settlements: Vec<(Ending, Vec<u64>)>,
}

impl Connection {
    /// Takes the settlements and the changes of credit.
    ///
    /// Messages go back to their queue if no consumer is left for them, or if other queues have filled the channels.
    pub(crate) fn take_flow(&mut self) -> Flow {
        let Self { consumers, channels, .. } = self;
        let mut flow = Flow { settlements: std::mem::take(&mut consumers.settlements), ..Flow::default() };
        let has_room = consumers.has_room();
        while let Some(id) = consumers.changed.pop_first() {
            let Some(queue) = consumers.queues.get_mut(&id) else { continue };
            let own = queue.consumers.iter().filter_map(|serial| consumers.all.get(serial));
            let is_blocked =
                |consumer: &Consumer| !consumer.no_ack && channels.get(&consumer.channel).is_some_and(Channel::is_full);
            if !queue.waiting.is_empty() && own.clone().all(is_blocked) {
                flow.settlements.push((Ending::Unsent, queue.waiting.drain(..).map(|left| left.position).collect()));
            }
            let (rank, room) = first_rank(own.filter(|_| has_room), channels);
            if room > 0 && queue.rank.is_some_and(|told| told != rank) {
                queue.rank = Some(rank);
                flow.ranks.push((id, rank));
            }
            let limit = queue.received + room.saturating_sub(queue.waiting.len() as u64);
            if std::mem::replace(&mut queue.limit, limit) != limit {
                flow.credits.push((id, limit));
            }
        }
        flow
    }
}

/// Among the consumers that have room, finds those with the highest priority. Returns their rank and their total room.
fn first_rank<'a>(
    consumers: impl Iterator<Item = &'a Consumer>,
    channels: &BTreeMap<u16, Channel>,
) -> (ConsumerRank, u64) {
    let mut rank = ConsumerRank { priority: i64::MIN, consumers: 0 };
    let mut total = 0;
    for consumer in consumers {
        let room = consumer.room(channels);
        if room == 0 || consumer.priority < rank.priority {
            continue;
        }
        if consumer.priority > rank.priority {
            rank = ConsumerRank { priority: consumer.priority, consumers: 0 };
            total = 0;
        }
        rank.consumers += 1;
        total += u64::from(room);
    }
    (rank, total)
}
