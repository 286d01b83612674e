//! Takes the sessions of a lost process offline, over as many entries as that needs.

use crate::apply::Apply;
use crate::state::Departure;
use crate::types::after;
use crate::{CloseReason, Epoch, Millis, Process, SessionId};

impl Apply<'_> {
    pub(crate) fn node_down(&mut self, process: Process) {
        let Some(member) = self.data.member_mut(process).filter(|member| !member.is_down) else { return };
        member.is_down = true;
        // Sessions also age while the whole cluster is down.
        let since = after(member.seen, crate::BEAT_SECS).min(self.now);
        let departure = Departure { process, since, last_epoch: Epoch(self.data.last_id) };
        if !self.data.rules.budgets_node_loss {
            return self.lose_all_at_once(process, since);
        }
        self.data.departures.push_back(departure);
        self.continue_departures();
    }

    pub(crate) fn continue_departures(&mut self) {
        while self.budget > 0
            && let Some(&Departure { process, since, last_epoch }) = self.data.departures.front()
        {
            let next = self.index.connections_of(process).next();
            match next.filter(|(epoch, _)| *epoch <= last_epoch) {
                Some((_, id)) => {
                    self.spend(self.cost_of(id));
                    self.lose(id, since);
                }
                None => drop(self.data.departures.pop_front()),
            }
        }
    }

    /// Takes a session offline ahead of its turn, if its process is lost.
    pub(crate) fn lose_if_departed(&mut self, id: SessionId) {
        let Some(session) = self.data.sessions.get(&id) else { return };
        let process = session.connection().map(|(process, _)| process);
        let mut departures = self.data.departures.iter();
        if let Some(departure) =
            departures.find(|lost| Some(lost.process) == process && session.epoch <= lost.last_epoch)
        {
            self.lose(id, departure.since);
        }
    }

    pub(crate) fn lose(&mut self, id: SessionId, since: Millis) {
        self.close_at(id, CloseReason::NodeDown, since);
        self.check_deadlines(id);
    }

    /// Without `Rules::budgets_node_loss`.
    pub(crate) fn lose_all_at_once(&mut self, process: Process, since: Millis) {
        let mut ids: Vec<SessionId> = self.index.connections_of(process).map(|(_, id)| id).collect();
        ids.sort_unstable();
        ids.into_iter().for_each(|id| self.lose(id, since));
    }
}
